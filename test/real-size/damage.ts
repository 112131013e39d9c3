import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { Random } from '../../src/base/platform/random.ts'
import type { GroupId } from '../../src/base/protocol/ids.ts'
import { decodeReference } from '../../src/core/storage/layout/reference.ts'
import { ALL_STATES, groupOfStateKey } from '../../src/core/storage/layout/store-keys.ts'
import { valueFileName } from '../../src/core/storage/values/value-files.ts'
import { shuffled } from '../../src/testing/simulation/draws.ts'
import { blocksOf, type FilePart, flipByte } from '../support/storage/file-damage.ts'
import { openStore } from './replicas.ts'

const FLIPS = 4

/**
 * Flips bytes in the table blocks and large values of `groups` on a stopped node. Returns a
 * function that damages further values, for when the node runs again.
 */
export async function damageGroups(data: string, groups: readonly GroupId[], random: Random) {
  const state = join(data, 'state')
  const flipSome = (parts: readonly FilePart[]): void => {
    const present = parts.filter(({ file }) => existsSync(file))
    for (const part of shuffled(random, present).slice(0, FLIPS))
      flipByte(part, random.below(part.length))
  }
  const values: FilePart[] = []
  const store = openStore(data)
  for await (const [key, row] of store.iterator(ALL_STATES)) {
    if (!groups.includes(groupOfStateKey(key) as GroupId)) continue
    const reference = decodeReference(key, row)
    if (reference) values.push({ ...reference, file: join(state, valueFileName(reference.file)) })
  }
  await store.close()
  flipSome(groups.flatMap((group) => [...blocksOf(state, group)]))
  flipSome(values)
  return () => flipSome(values)
}
