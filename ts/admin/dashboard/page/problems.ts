/** The overview's problems and warnings. */
import type { View } from "../types.ts";
import { byId, createElement, KeyedList, makeScrollable, setText } from "./dom.ts";
import { pluralize, withHosts, withLocalTimes } from "./format.ts";
import { problemsOf, warningsOf } from "./health.ts";

/** Lists all problems at the top of the overview, and the warnings above the nodes. */
export class Problems {
  private readonly problems = messageList("problems");
  private readonly warnings = messageList("warnings");

  constructor() {
    makeScrollable(byId("problems-box"), "List of problems");
  }

  update(view: View): void {
    const [problems, warnings] = [problemsOf(view), warningsOf(view)];
    byId("trouble").hidden = problems.length === 0;
    setText(byId("trouble-title"), pluralize(problems.length, "problem"));
    this.problems(problems, view);
    byId("warnings").hidden = warnings.length === 0;
    this.warnings(warnings, view);
  }
}

function messageList(id: string): (messages: readonly string[], view: View) => void {
  const list = new KeyedList<string, { readonly element: HTMLElement }>(byId(id), () => ({
    element: createElement("li"),
  }));
  return (messages, view) =>
    list.update([...new Set(messages)], String, ({ element }, message) =>
      setText(element, withLocalTimes(withHosts(message, view), view.at)),
    );
}
