import { defineConfig } from "vite";

export default defineConfig(({ command }) => ({
  // Relative addresses let a proxy serve the console under any path.
  base: command === "build" ? "./" : "/console/",
  server: { proxy: { "/v1": process.env.CLOUDLYSIS_NODE ?? "http://127.0.0.1:8080" } },
  build: {
    modulePreload: false,
    license: { fileName: "licenses.txt" },
    // The gateway embeds the files under these names.
    rolldownOptions: { output: { entryFileNames: "console.js", assetFileNames: "console[extname]" } },
  },
}));
