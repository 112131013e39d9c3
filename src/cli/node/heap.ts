import process from 'node:process'
import { setFlagsFromString } from 'node:v8'

const FLAG = '--heap-growing-percent'
/** With less memory, V8's own limit is kept. */
const MEMORY_BYTES_MIN = 1024 ** 3

/**
 * Lets the heap double between two full garbage collections. V8 may allow the small heap of a node
 * as little as 8 MiB of growth. That is less than the young generation, so under load one full
 * collection can follow another, at about 100 ms of CPU time each.
 */
export function letHeapDouble(memoryBytes: number): void {
  const isChosen = process.execArgv.some((flag) => flag.replaceAll('_', '-').startsWith(FLAG))
  if (!isChosen && memoryBytes >= MEMORY_BYTES_MIN) setFlagsFromString(`${FLAG}=100`)
}
