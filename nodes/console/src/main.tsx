// The entry point of the console.

import { render } from "preact";
import { App } from "./App";
import "./styles/base.css";
import "./styles/parts.css";
import "./styles/pictures.css";

render(<App />, document.body);
