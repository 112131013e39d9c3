/** The names of the probes reached so far. Undefined unless a test is recording. */
let hits: Set<string> | undefined

/**
 * Marks a rare code path, like FoundationDB's CODE_PROBE: the simulator reports the probes that no
 * run reached. `name` must be a unique string literal of the form "folder: what happens". A probe
 * has no observable effect, so pure code may contain one.
 */
export function probe(name: string): void {
  hits?.add(name)
}

/** Records probe hits in the returned set from now on, and ends any earlier recording. */
export function recordProbes(): ReadonlySet<string> {
  const names = new Set<string>()
  hits = names
  return names
}
