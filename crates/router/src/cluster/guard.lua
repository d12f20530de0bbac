-- Returns a `redis` table whose calls stay inside one database, and a function that takes its prefix out of a reply.
-- guard.rs joins these lines into one, so a comment needs a line of its own.
--
-- `rules` has groups like ` name name =run run;`, and the first with a command's name applies. A run of keys begins at
-- `<index>` or after `<index><keyword>`, and goes on as `,r,<last>,<step>,<limit>` or `,n,<count at>,<step>,<first>`.
local rules, prefix = ...
local real = redis

local function is_own(key)
  return type(key) == 'string' and key:sub(1, #prefix) == prefix
end

local function rule_of(name)
  local at = name:find('^[%a_|]+$') and rules:find(' ' .. name:lower() .. ' ', 1, true)
  return at and rules:match('=([^;]*)', at)
end

local function owns_run(args, first, kind, a, step, b)
  local last = first + a
  if kind == 'n' then
    first, last = first + b, first + b + ((tonumber(args[last]) or 0) - 1) * step
  elseif a < 0 then
    last = first + (#args + 1 - first) / math.max(b, 1) + a
  end
  for at = first, math.min(last, #args), step do
    if not is_own(args[at]) then return false end
  end
  return true
end

local function stays(args)
  local name = tostring(args[1])
  local rule = rule_of(name) or rule_of(name .. '|' .. tostring(args[2]))
  if not rule then return false end
  for from, word, kind, a, step, b in rule:gmatch('(%d+)(%a*),(%a),(%-?%d+),(%d+),(%d+)') do
    for at = from + 1, word == '' and from + 1 or #args do
      local first = word == '' and at or tostring(args[at]):lower() == word and at + 1
      if first and not owns_run(args, first, kind, a + 0, step + 0, b + 0) then return false end
    end
  end
  -- The patterns of SORT name keys too.
  for at = 3, name:lower():find('^sort') and #args or 0 do
    if tostring(args[at]):find('*', 1, true) and not is_own(args[at]) then return false end
  end
  return true
end

local function refusal()
  return {err = 'ERR On this server, a script in a numbered database may use only its declared keys. ' ..
    'Use nodes of Redoubt 0.2.0 or later, or see --allow-unconfined-scripts of the router.'}
end

local function plain(value, copies)
  if is_own(value) then return value:sub(#prefix + 1) end
  if type(value) ~= 'table' then return value end
  if not copies[value] then
    copies[value] = {}
    for key, item in pairs(value) do copies[value][plain(key, copies)] = plain(item, copies) end
  end
  return copies[value]
end

return setmetatable({
  call = function(...) if stays({...}) then return real.call(...) end error(refusal()) end,
  pcall = function(...) if stays({...}) then return real.pcall(...) end return refusal() end,
}, {__index = function(_, name) return real[name] end}), function(reply) return plain(reply, {}) end
