// The commands that import a file.

import { Field, FormContext, useForm } from "../ui/forms.js";
import { Card, Copyable } from "../ui/parts.js";
import { html } from "../ui/preact.js";
import { shellCommand } from "../shell.js";

const EXAMPLE = "readings.csv";
const ABOUT =
  "Copy the file to a node, and type the commands there. They take CSV, Excel, InfluxDB's exports and Home Assistant's database.";

export function FilesGuide() {
  const form = useForm({ file: "" });
  const { file } = form.values;
  // A name that begins with - would be an option.
  const command = shellCommand("sudo raftberry import", [file.startsWith("-") ? `./${file}` : file || EXAMPLE]);
  return html`<${Card} title="Import a file">
    <div class="form">
      <p>${ABOUT}</p>
      <${FormContext} value=${form}><${Field} name="file" label="Name of the file" placeholder=${EXAMPLE} /><//>
      <${Copyable} label="See what it would store" text="${command} --dry-run" />
      <${Copyable} label="Store it" text=${command} hint="A reading with the same series and time counts once." />
    </div>
  <//>`;
}
