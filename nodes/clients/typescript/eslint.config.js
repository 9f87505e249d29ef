import js from "@eslint/js";
import typescript from "typescript-eslint";

export default typescript.config(
  { ignores: ["dist", "eslint.config.js"] },
  js.configs.recommended,
  typescript.configs.recommendedTypeChecked,
  { languageOptions: { parserOptions: { projectService: true } }, rules: { "max-lines": ["error", 500] } },
  // The types of the tests exist only where the packed client is installed. `tsc` checks them there.
  { files: ["tests/**"], extends: [typescript.configs.disableTypeChecked] },
);
