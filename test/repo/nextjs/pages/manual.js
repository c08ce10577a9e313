import { readFileSync } from "node:fs";

export function getStaticProps() {
  return { props: { text: readFileSync("notes.txt", "utf8") } };
}

export default function Page({ text }) {
  return <p>{text}</p>;
}
