// @ts-nocheck
// The commands that import a file.

import { h } from "../dom.js";
import { copyable, field } from "../forms.js";
import { card, showing } from "./parts.js";
import { shellWord } from "./programs.js";

const EXAMPLE = "readings.csv";

export function filesGuide(root) {
  const commands = h("div", { class: "form" });
  const show = showing(commands, (name) => {
    // A name that begins with - would be an option.
    const word = shellWord(name.startsWith("-") ? `./${name}` : name || EXAMPLE);
    return [
      copyable("See what it would store", `sudo raftberry import ${word} --dry-run`),
      copyable("Store it", `sudo raftberry import ${word}`, {
        hint: "A reading with the same series and time counts once.",
      }),
    ];
  });
  const file = field("Name of the file", { placeholder: EXAMPLE, onChange: show });
  show("");
  const about =
    "Copy the file to a node, and type the commands there. They take CSV, Excel, InfluxDB's exports and Home Assistant's database.";
  root.append(card("Import a file", h("div", { class: "form" }, h("p", {}, about), file.element, commands)));
}
