/** Locates the Linux control groups whose limits apply to this process. */
import { readFileSync } from "node:fs";

/**
 * The paths of the process's group and its ancestors, relative to their hierarchy's mount point.
 * A container may see only the last one.
 *
 * @param controller - A controller of cgroup v1, or "" for cgroup v2.
 * @param membership - The location of `/proc/self/cgroup`.
 */
export function cgroupPaths(controller: string, membership: string): string[] {
  const lines = [...readOrEmpty(membership).matchAll(/^\d+:(.*?):(.*?)\/?$/gm)];
  const own = lines.find(([, controllers = ""]) => controllers.split(",").includes(controller));
  const parts = own?.[2]?.split("/") ?? [];
  return parts.map((_, above) => parts.slice(0, parts.length - above).join("/"));
}

/** Reads a file of the kernel, or returns "" if this system has no such file. */
export function readOrEmpty(file: string): string {
  try {
    return readFileSync(file, "utf8");
  } catch {
    return "";
  }
}
