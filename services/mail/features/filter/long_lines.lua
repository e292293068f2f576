-- Shortens the lines that SMTP can't carry. Postfix would break them when it sends, which is after they were signed.

local LINE_MAX = 998
local ENCODED_MAX = 76
-- Postfix cuts a header at 60,000 bytes, also one that has only grown to that by folding.
local HEADER_MAX = 59900
local DEPTH_MAX = 20
local ENCODING = 'Content-Transfer-Encoding'
local ESCAPES = {}
for byte = 0, 255 do ESCAPES[string.char(byte)] = string.format('=%02X', byte) end

-- Cuts each line of more than `max` bytes. `cut` gets so many and one more, and returns how many of them stay in the line,
-- and what is put after them.
local function wrap(text, max, cut)
  return (text:gsub('[^\r\n]+', function(line)
    if #line <= max then return nil end
    local pieces, at = {}, 1
    while #line - at >= max do
      local length, joint = cut(line:sub(at, at + max))
      table.insert(pieces, line:sub(at, at + length - 1) .. joint)
      at = at + length
    end
    table.insert(pieces, line:sub(at))
    return table.concat(pieces)
  end))
end

-- Folds at a space, which changes no meaning. Without one, a space is added: between the items of a list if there are any,
-- and never inside a letter.
local function fold(text)
  return wrap(text, LINE_MAX - 1, function(piece)
    local space = piece:match('^.*[^%s:]()[ \t]')
    if space then return space - 1, '\r\n' end
    return (piece:match('^.*[,;>]().') or piece:match('^.+()[^\128-\191]') or #piece) - 1, '\r\n '
  end)
end

local function wrap_quoted(text)
  return wrap(text, ENCODED_MAX, function(piece)
    return math.min(piece:find('=', ENCODED_MAX - 2, true) or ENCODED_MAX, ENCODED_MAX) - 1, '=\r\n'
  end)
end

local function quote(text)
  return (text:gsub('[^\r\n]+', function(line) return (line:gsub('[^ -<>-~]', ESCAPES):gsub(' $', ESCAPES)) end))
end

local function has_long_line(text)
  for line in (type(text) == 'string' and text:gmatch('[^\r\n]+') or text:lines()) do
    if #line > LINE_MAX then return true end
  end
  return false
end

-- The unfolded value of a header, and the other headers.
local function take_header(head, name)
  local first, colon = ('\n' .. head:lower()):find('\n' .. name:lower() .. ':', 1, true)
  if not first then return '', head end
  local last = head:find('\n[^ \t]', first) or #head
  return head:sub(colon, last):gsub('[\r\n]', ''), head:sub(1, first - 1) .. head:sub(last + 1)
end

local function first_word(value)
  return value:lower():gsub('%([^()]*%)', ' '):match('[%w/-]+')
end

local function split(entity)
  if entity:sub(1, 2) == '\r\n' then return '', entity:sub(3) end
  local gap = entity:find('\r\n\r\n', 1, true)
  if gap then return entity:sub(1, gap + 1), entity:sub(gap + 4) end
end

local shorten_part

local function shorten_parts(body, boundary, depth, default_kind)
  local pieces, at, delimiter = {}, 1, '\n%-%-' .. boundary:gsub('%p', '%%%0') .. '%-?%-?[ \t]*\r\n'
  for first, after in ('\n' .. body .. '\r\n'):gmatch('()' .. delimiter .. '()') do
    table.insert(pieces, shorten_part(body:sub(at, first - 1), depth, default_kind))
    table.insert(pieces, body:sub(first, after - 2))
    at = after - 1
  end
  -- A mail program may see parts where none was found here, and encoding them as one would ruin them all.
  if at == 1 then return fold(body) end
  table.insert(pieces, shorten_part(body:sub(at), depth, default_kind))
  return table.concat(pieces)
end

-- Returns a body that decodes to the same bytes, and whether it has become quoted-printable for that.
local function shorten_body(head, body, depth, default_kind)
  if not has_long_line(body) then return body end
  local content_type = take_header(head, 'Content-Type')
  local kind, encoding = first_word(content_type) or default_kind or 'text/plain', first_word(take_header(head, ENCODING))
  local value = kind:find('^multipart/') and content_type:lower():match('[;%s]boundary%s*=%s*()')
  if value then
    local boundary = content_type:match('^"(.-)"', value) or content_type:match('^[^;%s(]*', value)
    return shorten_parts(body, boundary, depth + 1, kind == 'multipart/digest' and 'message/rfc822')
  end
  if encoding == 'base64' then return wrap(body, ENCODED_MAX, function() return ENCODED_MAX, '\r\n' end) end
  if encoding == 'quoted-printable' then return wrap_quoted(body) end
  if kind == 'message/rfc822' or kind == 'message/global' then return shorten_part(body, depth + 1) end
  if kind:find('^message/') or kind:find('^multipart/') then return fold(body) end
  return wrap_quoted(quote(body)), true
end

function shorten_part(part, depth, default_kind)
  if not has_long_line(part) then return part end
  local head, body = split(part)
  if not head or depth > DEPTH_MAX then return fold(part) end
  local shortened, is_quoted = shorten_body(head, body, depth, default_kind)
  if is_quoted then head = select(2, take_header(head, ENCODING)) .. ENCODING .. ': quoted-printable\r\n' end
  return fold(head) .. '\r\n' .. shortened
end

-- Returns whether it has become quoted-printable.
local function replace_body(task)
  local head, body = split(tostring(task:get_content()))
  local shortened, is_quoted = shorten_body(head, body, 0)
  if shortened ~= body then assert(task:set_message(head .. '\r\n' .. shortened), 'the new body is not taken') end
  return is_quoted
end

-- These are not signed, and writing them again would bring back forged ones or reorder the trace.
local function stays(name)
  return name == 'received' or name == 'authentication-results' or name:find('^x%-spam')
end

-- Replaces the body if it has long lines. `replaced` has the new values of headers by their names, and gets those that must
-- change too.
return function(task, replaced)
  if has_long_line(task:get_content()) then
    if replace_body(task) then replaced[ENCODING], replaced['MIME-Version'] = { 'quoted-printable' }, { '1.0' } end
    -- An idle Rspamd would keep all the copies of a large message.
    collectgarbage()
    local is_replaced = {}
    for name in pairs(replaced) do is_replaced[name:lower()] = true end
    task:headers_foreach(function(name, header)
      if is_replaced[name:lower()] or stays(name:lower()) or not has_long_line(header.raw) then return end
      is_replaced[name:lower()], replaced[name] = true, {}
      for _, one in ipairs(task:get_header_full(name)) do
        if (one.value or '') ~= '' then table.insert(replaced[name], one.value) end
      end
    end, { full = true })
  end
  for name, values in pairs(replaced) do
    for at, value in ipairs(values) do
      local folded = fold(name .. ': ' .. value):gsub('\r', '')
      if #folded > HEADER_MAX then folded = folded:sub(1, HEADER_MAX):match('^(.*)\n') end
      values[at] = folded:sub(#name + 3)
    end
  end
end
