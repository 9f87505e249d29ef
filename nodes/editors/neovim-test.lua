-- Edits a copy of examples/billing in Neovim, with the configuration from the manual. Run it from the root: nvim --clean -l FILE

local manual = table.concat(vim.fn.readfile("docs/guides/development.md"), "\n")
assert(loadstring(manual:match("```lua\n(.-)```")))()

local folder = vim.fn.tempname() .. " my äpp"
vim.fn.system({ "cp", "-r", "examples/billing", folder })

local function eventually(what, condition)
  assert(vim.wait(60000, condition, 10), "timed out: " .. what)
end

local function equal(actual, expected)
  assert(vim.deep_equal(actual, expected), ("expected %s, got %s"):format(vim.inspect(expected), vim.inspect(actual)))
end

-- Sends a request for the place after the first occurrence of a text.
local function request(method, text)
  local lines = vim.api.nvim_buf_get_lines(0, 0, -1, true)
  local row = vim.fn.match(lines, "\\V" .. text) + 1
  local _, column = lines[row]:find(text, 1, true)
  vim.api.nvim_win_set_cursor(0, { row, column })

  local params = vim.lsp.util.make_position_params(0, "utf-16")
  local _, response = next(assert(vim.lsp.buf_request_sync(0, "textDocument/" .. method, params, 60000)))
  return response.result
end

local function complete(text, label)
  local item = vim.iter(request("completion", text)):find(function(item)
    return item.label == label
  end)
  vim.lsp.util.apply_text_edits({ assert(item, label).textEdit }, vim.api.nvim_get_current_buf(), "utf-16")
end

local function marked()
  return vim.tbl_map(function(found)
    return vim.api.nvim_buf_get_text(0, found.lnum, found.col, found.end_lnum, found.end_col, {})[1]
  end, vim.diagnostic.get(0))
end

-- A new file with CRLF, which is never saved.
vim.o.virtualedit = "onemore"
vim.cmd("filetype on")
vim.cmd.edit(vim.fn.fnameescape(folder .. "/projections/greetings.yaml"))
vim.bo.fileformat = "dos"
eventually("the server starts", function()
  return #vim.lsp.get_clients({ bufnr = 0 }) == 1
end)

vim.api.nvim_buf_set_lines(0, 0, -1, true, { "projection: greetings", "on:", "  customer.reg" })
complete("customer.reg", "customer.registered")
equal(vim.fn.getline(3), "  customer.registered")

vim.api.nvim_buf_set_lines(0, 2, -1, true, {
  "  customer.registered:",
  "    view_id: event.aggregate_id",
  "    project: { view: { text: = '👋🏽 ' + event.payload.nam } }",
})
eventually("the mistake is marked", function()
  return vim.deep_equal(marked(), { "event.payload.nam" })
end)

complete("payload.na", "name")
equal(vim.fn.getline(5), "    project: { view: { text: = '👋🏽 ' + event.payload.name } }")
eventually("the mark is removed", function()
  return #vim.diagnostic.get(0) == 0
end)

assert(request("hover", "payload.na").contents.value:find("name: a string", 1, true))

vim.lsp.util.show_document(request("definition", "customer.reg")[1], "utf-16")
equal({ vim.fn.expand("%:t"), vim.fn.expand("<cword>") }, { "customer.yaml", "registered" })
print("Neovim: passed\n")
