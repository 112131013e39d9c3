import type { Section } from '../../base/protocol/redis/databases.ts'
import { Decoder, Encoder } from './codec.ts'

/** `ttlSumMs` is the sum of the remaining TTLs of the `expiring` keys. */
export interface SectionCount {
  readonly keys: number
  readonly expiring: number
  readonly ttlSumMs: number
}

/** The answer to a `count` query. */
export interface PartitionCounts {
  /** Undefined while the partition still counts the keys from before the upgrade. */
  readonly sections: ReadonlyMap<Section, SectionCount> | undefined
  readonly expiredKeys: number
}

export function encodeCounts({ sections, expiredKeys }: PartitionCounts): Uint8Array {
  const encoder = new Encoder().number(expiredKeys).boolean(sections !== undefined)
  encoder.list([...(sections ?? [])], (_, [section, { keys, expiring, ttlSumMs }]) => {
    encoder.number(section).number(keys).number(expiring).fields.f64(ttlSumMs)
  })
  return encoder.finish()
}

export function decodeCounts(body: Uint8Array): PartitionCounts {
  const decoder = new Decoder(body)
  const [expiredKeys, isComplete] = [decoder.number(), decoder.boolean()]
  const readCount = (): SectionCount => ({
    keys: decoder.number(),
    expiring: decoder.number(),
    ttlSumMs: decoder.fields.f64()
  })
  const sections = new Map(decoder.list(() => [decoder.number(), readCount()] as const))
  return { sections: isComplete ? sections : undefined, expiredKeys }
}
