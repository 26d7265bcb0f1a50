// Backups: the last one, the download, the automatic ones, and the switch of Home's reminder.

import { call, millisecondsOf } from "../call.js";
import { ago, duration } from "../format.js";
import { pageKey } from "../session.js";
import { useAnswer } from "../ui/hooks.js";
import { Button, breakable, Card, Copyable, download, ErrorLine } from "../ui/parts.js";
import { html, useState } from "../ui/preact.js";

/** @import { Proto } from "#api" */

// The page does not learn when a download has ended, so it keeps asking.
const REFRESH_MS = 5000;
const DAY_S = 86400;

export function BackupCard() {
  const { answer: backups, reload } = useAnswer(() => call("BackupService/GetBackups"), [], { every_ms: REFRESH_MS });
  const [error, setError] = useState("");
  // A download cannot show why it failed. This call fails for the same reasons: no login, or no majority.
  const save = () => call("PolicyService/ListPolicies").then(() => download(`/api/v1/backup?page_key=${pageKey()}`));
  const toggle = () => call("BackupService/SetBackupReminder", { reminds: !backups?.reminds }).then(reload);
  const reminder = html`<${Button} onPress=${toggle} onError=${setError}>
    ${backups?.reminds ? "Stop reminding me" : "Remind me"}
  <//>`;
  return html`<${Card} title="Backup">
    <div class="form">
      <p>One file with all readings and settings. It holds the secrets of your alarm targets and your broker, so keep it safe.</p>
      <p class="hint"><code>raftberry restore FILE</code> makes a new cluster from it.</p>
      ${backups && html`<${State} backups=${backups} />`}
      <${ErrorLine} error=${error} />
      <div class="actions">
        ${backups && reminder}
        <${Button} onPress=${save} onError=${setError}>Download a backup<//>
      </div>
    </div>
  <//>`;
}

/** @param {{ backups: Proto.GetBackupsResponse }} props */
function State({ backups: { node, folder, every_nano, keep, last_unix_nano, last_written_by, reminds } }) {
  const last_ms = millisecondsOf(last_unix_nano);
  const how = last_written_by ? `written by ${last_written_by}` : "downloaded";
  const every_s = millisecondsOf(every_nano) / 1000;
  const every = every_s === DAY_S ? "day" : duration(every_s);
  const automatic = node
    ? html`<p>${node} writes one to <code>${breakable(folder)}</code> every ${every}, and keeps ${keep}.</p>`
    : html`<${Copyable} label="For one each day, type on a Pi with a USB disk"
        text="sudo raftberry auto-backup on /media/usb/raftberry" />`;
  return html`<p><strong>${last_ms ? `Last backup: ${ago(last_ms)}, ${how}.` : "No backup is known."}</strong></p>
    ${automatic}
    <p class="hint">Home ${reminds ? "reminds" : "does not remind"} you when the last one is older than 30 days.</p>`;
}
