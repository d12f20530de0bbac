# The same as noted_jobs.py, for Sidekiq at REDIS_URL.

require "sidekiq"

Sidekiq.options[:poll_interval_average] = 1

class NoteJob
  include Sidekiq::Worker

  def perform(text)
    File.write(ENV.fetch("E2E_NOTES"), "#{text}\n", mode: "a")
  end
end

if $PROGRAM_NAME == __FILE__
  delay, *texts = ARGV
  texts.each { |text| NoteJob.perform_in(Integer(delay), "sidekiq #{text}") }
end
