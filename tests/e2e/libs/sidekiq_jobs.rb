# A Sidekiq job for the server at REDIS_URL. Run as a program, this file queues as many jobs as its argument says.

require "sidekiq"

class MailJob
  include Sidekiq::Worker
  sidekiq_options queue: "mail"

  def perform(_number); end
end

if $PROGRAM_NAME == __FILE__
  Integer(ARGV[0]).times { |number| MailJob.perform_async(number) }
  MailJob.perform_in(3600, 0)
end
