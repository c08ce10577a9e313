import { readFileSync } from "node:fs";

export default function Page() {
  return <p>{readFileSync("notes.txt", "utf8")}</p>;
}
