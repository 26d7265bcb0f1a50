// The reminder of a backup. Only an owner sees it, because no other visitor can take one or switch it off.

import { call, millisecondsOf } from "../call.js";
import { isOwner } from "../session.js";
import { useAnswer } from "../ui/hooks.js";
import { html } from "../ui/preact.js";

const REFRESH_MS = 600_000;

export function BackupLine() {
  const ask = async () => (isOwner() ? call("BackupService/GetBackups") : undefined);
  const { answer: backups } = useAnswer(ask, [isOwner()], { every_ms: REFRESH_MS });
  if (!backups?.is_overdue) return null;
  const text = millisecondsOf(backups.last_unix_nano) ? "No backup in the last 30 days." : "No backup yet.";
  return html`<p class="backup-line"><a href="#/settings">${text} Take one</a></p>`;
}
