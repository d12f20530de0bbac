-- The parts of the sandbox that have to be Lua: whatever calls a script's function lets its errors
-- pass unchanged. Names ending in 0 are the originals.
local globals, string, table, coroutine, backing, own = ...
local pcall0, xpcall0, error0, type0 = globals.pcall, globals.xpcall, globals.error, globals.type
local select0, loadstring = globals.select, globals.loadstring
local resume0, sort0, foreach0, concat0, gsub0 = coroutine.resume, table.sort, table.foreach, table.concat, string.gsub
local visible, refuse_write, refuse, refuse_type = own.visible, own.refuse_write, own.refuse, own.refuse_type
local next_match, gsub_arguments = own.next_match, own.gsub_arguments

-- pcall: an error table is seen as its text. An end that must not be held up goes on.
local function after_pcall(ok, ...)
  if ok then return true, ... end
  local e = ...
  if type0(e) == 'userdata' then e = visible(e, true) end
  if type0(e) == 'table' then
    local text = e.err
    local kind = type0(text)
    if kind == 'string' or kind == 'number' then return false, text end
  end
  return false, e
end

function globals.pcall(...)
  if ... == nil and select0('#', ...) == 0 then return false, 'attempt to call a boolean value' end
  return after_pcall(pcall0(...))
end

local function after_xpcall(ok, ...)
  if not ok and type0(...) == 'userdata' then visible(..., true) end
  return ok, ...
end

function globals.xpcall(f, ...)
  if select0('#', ...) == 0 then refuse('xpcall', 2, 'value expected') end
  local handle = ...
  return after_xpcall(xpcall0(f, function(e)
    if type0(e) == 'userdata' then
      local seen, final = visible(e)
      if final then return e end
      e = seen
    end
    return handle(e)
  end))
end

local function after_resume(ok, ...)
  if not ok and type0(...) == 'userdata' then return false, (visible(..., true)) end
  return ok, ...
end

function coroutine.resume(co, ...)
  if type0(co) ~= 'thread' then refuse('resume', 1, 'coroutine expected') end
  return after_resume(resume0(co, ...))
end

function string.gsub(...)
  local _, _, r = ...
  if type0(r) ~= 'function' then return gsub0(...) end
  local s, p, most = gsub_arguments(...)
  local at, count, out, size = 1, 0, {}, 0
  local length = #s
  local function apply(start, stop, first, ...)
    if start == nil then return nil end
    count = count + 1
    local v = r(first, ...)
    local kind = type0(v)
    if not v then
      v = s:sub(start, stop)
    elseif kind ~= 'string' and kind ~= 'number' then
      error0('invalid replacement value (a ' .. kind .. ')', 3)
    end
    out[size + 1] = s:sub(at, start - 1)
    out[size + 2] = v
    size = size + 2
    if stop >= start then
      at = stop + 1
    else
      out[size + 1] = s:sub(start, start)
      size = size + 1
      at = start + 1
    end
    return true
  end
  local anchored = p:sub(1, 1) == '^'
  while count < most and at <= length + 1 do
    if not apply(next_match(s, p, at, anchored)) then break end
    if anchored then break end
  end
  out[size + 1] = s:sub(at)
  return concat0(out), count
end

function table.sort(...)
  local t, f = ...
  if type0(t) ~= 'table' then refuse_type('sort', 1, 'table', ...) end
  if f ~= nil and type0(f) ~= 'function' then refuse_type('sort', 2, 'function', ...) end
  if backing[t] then refuse_write() end
  return sort0(t, f)
end

function table.foreach(...)
  local t, f = ...
  if type0(t) ~= 'table' then refuse_type('foreach', 1, 'table', ...) end
  if type0(f) ~= 'function' then refuse_type('foreach', 2, 'function', ...) end
  return foreach0(backing[t] or t, f)
end

function globals.load(...)
  local f, name = ...
  if name ~= nil and type0(name) ~= 'string' and type0(name) ~= 'number' then refuse_type('load', 2, 'string', ...) end
  if type0(f) ~= 'function' then refuse_type('load', 1, 'function', ...) end
  local parts = {}
  while true do
    local ok, piece = after_resume(pcall0(f))
    if not ok then return nil, piece end
    if piece == nil or piece == '' then break end
    if type0(piece) ~= 'string' and type0(piece) ~= 'number' then return nil, 'reader function must return a string' end
    parts[#parts + 1] = piece
  end
  return loadstring(concat0(parts), name or '=(load)')
end
