// What a person without a mouse does. Nothing here clicks or sets the focus.

import assert from "node:assert/strict";

const TABS_MAX = 300;

/** Presses Tab until `control` has the focus. */
export async function tabTo(control) {
  await control.waitFor();
  for (let tabs = 0; !(await control.evaluate((element) => element === document.activeElement)); tabs++) {
    assert.ok(tabs < TABS_MAX, `Tab does not reach ${control}`);
    await control.page().keyboard.press("Tab");
  }
}

export async function activate(control) {
  await tabTo(control);
  await control.page().keyboard.press("Enter");
}

/** Opens the dialog of the first action with this label within `scope`, and returns it once it can be confirmed. */
export async function openAction(scope, label) {
  const button = scope.getByRole("button", { name: label, exact: true }).first();
  await activate(button);
  const dialog = button.page().getByRole("dialog");
  await dialog.getByRole("button", { name: label, exact: true, disabled: false }).waitFor();
  return dialog;
}

/** Carries out an action, after checking that its dialog shows `command`. */
export async function act(scope, label, { command, reason } = {}) {
  const dialog = await openAction(scope, label);
  if (reason) {
    await tabTo(dialog.getByRole("textbox", { name: "Reason" }));
    await dialog.page().keyboard.type(reason);
  }
  await dialog.getByText(command).waitFor();
  await activate(dialog.getByRole("button", { name: label, exact: true }));
  await dialog.getByRole("button", { name: label, exact: true }).waitFor({ state: "detached" });
}

/** Goes to a page through the Ctrl-K palette. */
export async function goTo(page, name) {
  await page.keyboard.press("Control+k");
  await page.getByRole("combobox", { name: "Go to" }).waitFor();
  await page.keyboard.type(name);
  await page.getByRole("option", { name, selected: true }).waitFor();
  await page.keyboard.press("Enter");
  await page.getByRole("dialog").waitFor({ state: "detached" });
}
