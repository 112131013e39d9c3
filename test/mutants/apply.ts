import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Mutant } from './mutant.ts'

/**
 * Returns the mutated content of each changed file, by its path relative to `root`. Throws if the
 * `from` text of an edit does not occur exactly once, which means that the mutant is out of date.
 */
export function applyMutant(root: string, { id, edits }: Mutant): Map<string, string> {
  const files = new Map<string, string>()
  for (const { file, from, to } of edits) {
    const text = files.get(file) ?? readFileSync(join(root, file), 'utf8')
    const parts = text.split(from)
    if (parts.length !== 2) {
      const found = parts.length - 1
      throw new Error(`mutant ${id}: ${file} has this text ${found} times, not once:\n${from}`)
    }
    if (from === to) throw new Error(`mutant ${id} changes nothing in ${file}`)
    files.set(file, parts.join(to))
  }
  return files
}
