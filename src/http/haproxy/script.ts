/**
 * The three actions that HAProxy's rules cannot express, in Lua: wait for a task, check a password, and fetch an error
 * page. Requests of other routes never run Lua. Source: https://www.arpalert.org/haproxy-api.html
 */

/** Size of HAProxy's buffers. It limits the headers of a request, an error page, and a certificate with its chain. */
export const BUFFER_BYTES = 32_768

/** The log line with which the script says that a request has started to wait. */
export const WAITING_LINE = 'waiting'

export const SCRIPT = String.raw`
local function now_ms()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

-- Waiting for a task ------------------------------------------------------------------------------------------------

local WAIT_LIMIT_MS = 60000 -- Then the client gets 503.
-- An action is not told when its client goes away. So each request renews its entry, and old entries do not count.
local waiting = setmetatable({}, { __mode = "k" })

core.register_action("wait_for_task", { "http-req" }, function(txn)
  local request = { backend = txn:get_var("txn.route"):match("^[^:]+") }
  local waited_ms = 0
  waiting[request] = now_ms()
  txn:Info("${WAITING_LINE}")
  while waited_ms < WAIT_LIMIT_MS and txn.f:nbsrv(request.backend) == 0 and txn.sf:stopping() == "0" do
    local pause_ms = waited_ms < 1000 and 5 or 100
    core.msleep(pause_ms)
    waited_ms = waited_ms + pause_ms
    waiting[request] = now_ms()
  end
  waiting[request] = nil
end)

core.register_cli({ "waiting" }, "waiting : name the backend of each waiting request", function(applet)
  local backends = {}
  for request, seen_ms in pairs(waiting) do
    if now_ms() - seen_ms < 1000 then backends[#backends + 1] = request.backend end
  end
  applet:send(table.concat(backends, " ") .. "\n")
end)

-- Passwords ---------------------------------------------------------------------------------------------------------

-- Apache's variant of md5crypt, the default of htpasswd. crypt(3) does not know it.
local function apr1(txn, password, salt)
  local function md5(text) return txn.c:digest(text, "md5") end
  local text = password .. "$apr1$" .. salt .. md5(password .. salt .. password):rep(#password):sub(1, #password)
  local bits = #password
  while bits > 0 do
    text = text .. (bits & 1 == 1 and "\0" or password:sub(1, 1))
    bits = bits >> 1
  end
  local sum = md5(text)
  for round = 0, 999 do
    local middle = (round % 3 > 0 and salt or "") .. (round % 7 > 0 and password or "")
    sum = md5(round & 1 == 1 and password .. middle .. sum or sum .. middle .. password)
  end
  local digits = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
  local hash = "$apr1$" .. salt .. "$"
  for _, positions in ipairs({ { 1, 7, 13 }, { 2, 8, 14 }, { 3, 9, 15 }, { 4, 10, 16 }, { 5, 11, 6 }, { 12 } }) do
    local value = 0
    for _, position in ipairs(positions) do value = value << 8 | sum:byte(position) end
    for digit = 0, #positions do hash = hash .. string.char(digits:byte((value >> 6 * digit & 63) + 1)) end
  end
  return hash
end

local function is_password(txn, password, hash, userlist)
  local salt = hash:match("^%$apr1%$(.-)%$")
  if salt then return apr1(txn, password, salt) == hash end
  if hash:sub(1, 5) == "{SHA}" then return txn.c:base64(txn.c:sha1(password)) == hash:sub(6) end
  return txn.sf:http_auth(userlist) == "1"
end

-- Password hashes are slow on purpose, and the thread serves nobody meanwhile. So a valid password is remembered, and
-- after each check the next one waits four times as long as it took. Guessing then costs at most a fifth of the time.
local accepted = {} -- hash -> SHA-256 of hash and password
local next_check_ms = 0

local function check_cost_ms(hash)
  local bcrypt_cost = hash:match("^%$2.%$(%d+)")
  return bcrypt_cost and (1 << tonumber(bcrypt_cost)) // 16 or 5
end

core.register_action("check_password", { "http-req" }, function(txn, userlist)
  local hash, password = txn:get_var("txn.hash"), txn.sf:http_auth_pass()
  if #password > 255 then return end -- The limit of htpasswd.
  local digest = txn.c:digest(hash .. password, "sha256")
  for _ = 1, 100 do
    if accepted[hash] == digest then return txn:set_var("txn.login", "valid") end
    local pause_ms = next_check_ms - now_ms()
    -- A pause above five seconds means that the clock was set back.
    if pause_ms <= 0 or pause_ms > 5000 then
      next_check_ms = now_ms() + 5 * check_cost_ms(hash)
      if not is_password(txn, password, hash, userlist) then return end
      accepted[hash] = digest
    else
      core.msleep(math.min(pause_ms, 50))
    end
  end
  txn:set_var("txn.login", "busy")
end, 1)

-- Error pages -------------------------------------------------------------------------------------------------------

local PAGE_LIMIT_BYTES = ${BUFFER_BYTES - 4_096}

-- If the page cannot be fetched or is too large, the client gets the original response.
core.register_action("error_page", { "http-req", "http-res" }, function(txn, page, path)
  local status = txn.f:status() or 503
  local socket = core.tcp()
  socket:settimeout(5)
  if not socket:connect("unix@pages.sock") then return end
  local host = txn:get_var("txn.host") or ""
  socket:send(("GET %s HTTP/1.0\r\nhost: %s\r\nessaim-page: %s\r\n\r\n"):format(path:gsub("{status}", status), host, page))
  local response = socket:receive(PAGE_LIMIT_BYTES) or ""
  socket:close()
  local head, body = response:match("^(HTTP/1.. 2.-\r\n)\r\n(.*)$")
  if not head or #response >= PAGE_LIMIT_BYTES then return end
  local type = head:match("\ncontent%-type: ([^\r]*)") or "text/html"
  txn:done(txn:reply({ status = status, headers = { ["content-type"] = { type } }, body = body }))
end, 2)
`
