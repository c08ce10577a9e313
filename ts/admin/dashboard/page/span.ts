/** The heat map's time span, which grows with the available history. */

/** The available spans and their axis labels, in seconds. */
const SPANS: readonly { readonly seconds: number; readonly labels: readonly number[] }[] = [
  { seconds: 60, labels: [0, 15, 30, 45, 60] },
  { seconds: 120, labels: [0, 30, 60, 90, 120] },
  { seconds: 300, labels: [0, 60, 120, 180, 240, 300] },
];

/** The shortest span that covers `seconds`, or else the longest. */
export function spanOf(seconds: number): (typeof SPANS)[number] {
  const found = SPANS.find((span) => span.seconds >= seconds) ?? SPANS.at(-1);
  if (found === undefined) throw new Error("there are no spans");
  return found;
}
