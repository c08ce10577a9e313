import { readFileSync } from "node:fs";

export function GET() {
  return new Response(readFileSync("notes.txt", "utf8"));
}
