/**
 * DOM helpers. They skip unchanged content, to preserve focus and screen reader position, and
 * escape control characters in untrusted text.
 */
import { escapeControls } from "../../../base/escape.ts";

/** Properties of a new element. */
export interface ElementOptions {
  readonly class?: string;
  readonly text?: string;
  readonly attributes?: Readonly<Record<string, string>>;
}

/** Finds an element of `index.html`. */
export function byId<T extends HTMLElement = HTMLElement>(id: string): T {
  const found = document.getElementById(id);
  if (found === null) throw new Error(`the page has no element #${id}`);
  return found as T;
}

/** Creates an HTML element. */
export function createElement<Name extends keyof HTMLElementTagNameMap>(
  name: Name,
  options: ElementOptions = {},
  children: readonly (Node | string)[] = [],
): HTMLElementTagNameMap[Name] {
  const element = document.createElement(name);
  if (options.class !== undefined) element.className = options.class;
  if (options.text !== undefined) element.textContent = escapeControls(options.text);
  for (const [key, value] of Object.entries(options.attributes ?? {})) {
    element.setAttribute(key, escapeControls(value));
  }
  element.append(...children);
  return element;
}

/** Creates an SVG element. */
export function createSvg(
  name: string,
  attributes: Readonly<Record<string, string>>,
  children: readonly Node[] = [],
): SVGElement {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

/** Sets the text if it has changed. */
export function setText(element: Element, text: string): void {
  const shown = escapeControls(text);
  if (element.textContent !== shown) element.textContent = shown;
}

/** Like `setText`, but preserves line breaks. */
export function setLines(element: Element, text: string): void {
  element.textContent = text.split("\n").map(escapeControls).join("\n");
}

/** Marks a link as leading to the current page, or removes the mark. */
export function markCurrent(link: Element, isCurrent: boolean): void {
  if (isCurrent) setAttribute(link, "aria-current", "page");
  else link.removeAttribute("aria-current");
}

/** Sets an attribute if it has changed. */
export function setAttribute(element: Element, name: string, value: string): void {
  const shown = escapeControls(value);
  if (element.getAttribute(name) !== shown) element.setAttribute(name, shown);
}

/** Sets the classes if they have changed. */
export function setClass(element: Element, classes: string): void {
  setAttribute(element, "class", classes);
}

/** Makes an element a labelled, keyboard-scrollable region. */
export function makeScrollable(element: HTMLElement, name: string): void {
  element.classList.add("scroll", "tall");
  element.setAttribute("role", "region");
  element.setAttribute("aria-label", name);
  element.tabIndex = 0;
}

/** A list of elements that are created once per key, updated in place and kept in item order. */
export class KeyedList<Item, Part extends { readonly element: HTMLElement }> {
  private readonly parts = new Map<string, Part>();
  private readonly container: HTMLElement;
  private readonly create: (item: Item) => Part;

  constructor(container: HTMLElement, create: (item: Item) => Part) {
    this.container = container;
    this.create = create;
  }

  /** Reconciles the elements with `items`, calling `change` on each. */
  update(
    items: readonly Item[],
    keyOf: (item: Item) => string,
    change: (component: Part, item: Item) => void,
  ): void {
    const gone = new Set(this.parts.keys());
    let before: Element | null = this.container.firstElementChild;
    for (const item of items) {
      const key = keyOf(item);
      gone.delete(key);
      let found = this.parts.get(key);
      if (found === undefined) {
        found = this.create(item);
        this.parts.set(key, found);
      }
      if (found.element === before) before = before.nextElementSibling;
      else this.container.insertBefore(found.element, before);
      change(found, item);
    }
    for (const key of gone) {
      this.parts.get(key)?.element.remove();
      this.parts.delete(key);
    }
  }
}
