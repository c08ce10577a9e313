/** The dialog that shows one key or job. */
import { byId, createElement, setLines } from "./dom.ts";

/** The dialog's content. All of it is untrusted text. */
export interface Detail {
  readonly title: string;
  readonly facts: readonly (readonly [name: string, text: string])[];
  /** Longer texts, whose line breaks are preserved. */
  readonly blocks: readonly (readonly [name: string, text: string])[];
  readonly note?: string | undefined;
}

/** Opens the dialog. The browser returns the focus when it closes. */
export function showDetail({ title, facts, blocks, note }: Detail): void {
  const dialog = byId<HTMLDialogElement>("detail");
  byId("detail-title").replaceChildren(createElement("span", { text: title }));
  const list = facts.map(([name, text]) =>
    createElement("div", {}, [createElement("dt", { text: name }), createElement("dd", { text })]),
  );
  const texts = blocks.flatMap(([name, text]) => {
    const block = createElement("pre", { attributes: { tabindex: "0" } });
    setLines(block, text);
    return [createElement("h3", { text: name }), block];
  });
  const notes = note === undefined ? [] : [createElement("p", { class: "caption", text: note })];
  const parts = [createElement("dl", { class: "facts" }, list), ...texts, ...notes];
  byId("detail-body").replaceChildren(...parts);
  byId("detail-close").onclick = closeDetail;
  if (!dialog.open) dialog.showModal();
}

/** Closes the dialog and drops its content. */
export function closeDetail(): void {
  byId<HTMLDialogElement>("detail").close();
  byId("detail-body").replaceChildren();
}
