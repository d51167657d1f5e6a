// Tracks forms with unsaved edits, and asks for confirmation before they are discarded.

import { ask } from "./dom.mjs";

const edited = new Set();
let asking = null;

/** Mark `form` as unsaved on its first input. Returns the form. */
export function draft(form) {
  form.addEventListener("input", () => edited.add(form));
  return form;
}

/** Run `save` while only "Cancel" works in `form`. Later input would be lost when it closes. */
export async function whileSaving(form, save) {
  const lock = (isOn) => {
    form.querySelector("footer .primary").disabled = isOn;
    for (const part of form.querySelectorAll(":scope > :not(footer)")) part.inert = isOn;
  };
  lock(true);
  await save().finally(() => lock(false));
}

/** Mark `form` as saved. */
export const saved = (form) => edited.delete(form);

export const isUnsaved = () => [...edited].some((form) => form.isConnected);

/** Resolves to true if there are no unsaved edits, or the user discards them. */
export async function mayLeave() {
  if (!isUnsaved()) return true;
  asking ??= ask({
    title: "Discard your changes?",
    text: "You have unsaved changes.",
    action: "Discard",
    back: "Keep editing",
    isDanger: true,
    run: () => edited.clear(),
  }).finally(() => (asking = null));
  return Boolean(await asking);
}

window.addEventListener("beforeunload", (event) => {
  if (isUnsaved()) event.preventDefault();
});
