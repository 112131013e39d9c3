import { firstIndex } from '../../../../base/platform/binary-search.ts'
import { compareBytes } from '../../../../base/protocol/bytes.ts'
import { type Manifest, type TableFile, withoutSuffix } from '../formats/file-formats.ts'

/** A table, and its key that is nearest to a range. */
type Neighbour = readonly [table: TableFile, key: Uint8Array]

/**
 * Finds the tables that an iterator reads although they have no key of its range. It rests on the
 * next key of each level, and ends too early if damage has moved that key to the other side.
 */
export class TableNeighbours {
  readonly #manifest: Manifest
  #manifestBytes = 0
  /** The tables of each level, in the order of their keys. Each of level 0 has a run of its own. */
  #runs: readonly (readonly TableFile[])[] = []

  constructor(manifest: Manifest) {
    this.#manifest = manifest
  }

  above(key: Uint8Array): readonly Neighbour[] {
    return this.#currentRuns().flatMap((run) => {
      const next = run[firstIndex(run.length, (i) => compareBytes(lastKeyOf(run[i]), key) > 0)]
      return next && compareBytes(next.span.start, key) > 0 ? [[next, next.span.start]] : []
    })
  }

  below(key: Uint8Array): readonly Neighbour[] {
    return this.#currentRuns().flatMap((run) => {
      const next =
        run[firstIndex(run.length, (i) => compareBytes(firstKeyOf(run[i]), key) >= 0) - 1]
      return next && compareBytes(lastKeyOf(next), key) < 0 ? [[next, lastKeyOf(next)]] : []
    })
  }

  #currentRuns(): readonly (readonly TableFile[])[] {
    const { bytes, tables } = this.#manifest
    if (bytes === this.#manifestBytes) return this.#runs
    const runs = Map.groupBy(tables.values(), ({ level, number }) => level || -number)
    this.#runs = [...runs.values()].map((run) =>
      run.sort((a, b) => compareBytes(a.span.start, b.span.start))
    )
    this.#manifestBytes = bytes
    return this.#runs
  }
}

const firstKeyOf = (table: TableFile | undefined): Uint8Array => (table as TableFile).span.start
const lastKeyOf = (table: TableFile | undefined): Uint8Array =>
  withoutSuffix((table as TableFile).largest)
