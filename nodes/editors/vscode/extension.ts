// Starts `cloudlysis lsp`. The server ignores the files that belong to no application.

import { window, workspace } from "vscode";
import { LanguageClient } from "vscode-languageclient/node";

let client: LanguageClient | undefined;

export async function activate(): Promise<void> {
  const command = workspace.getConfiguration("cloudlysis").get("program", "cloudlysis");
  const documentSelector = [{ scheme: "file", pattern: "**/*.{yaml,yml,json}" }];

  client = new LanguageClient("cloudlysis", "Cloudlysis", { command, args: ["lsp"] }, { documentSelector });
  await client.start().catch(() => {
    void window.showErrorMessage("The language server of Cloudlysis has not started. Check cloudlysis.program.");
  });
}

export async function deactivate(): Promise<void> {
  await client?.stop();
}
