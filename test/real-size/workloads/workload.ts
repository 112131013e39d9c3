import type { Random } from '../../../src/base/platform/random.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Content } from '../content.ts'
import type { Model, States } from '../model.ts'

/**
 * The client repeats a write until it has its result, and the cluster applies it once. Every fault
 * ends well within this time, so an unknown outcome is an anomaly like any other error.
 */
export const CALL_MS_MAX = 180_000

export interface WorkloadContext {
  readonly kv: KeyMesh<Uint8Array>
  readonly model: Model
  readonly content: Content
  /** The number of bytes that the workloads together should keep stored. */
  readonly liveBytes: number
}

/** One kind of data. Its items are numbered, and each belongs to one writer. */
export interface Workload {
  readonly name: string
  readonly writers: number
  /** Whether it writes so much that it must pause when a step has written its bytes. */
  readonly isBulk: boolean
  /** Reads, rewrites and deletes a few of the writer's items. */
  round(writer: Writer): Promise<void>
  /** Reads all items while nobody writes. */
  readAll(): Promise<States>
}

export class Writer {
  readonly random: Random
  readonly #index: number
  readonly #writers: number
  readonly #content: Content
  #version = 0
  /** The size of all values so far. */
  bytes = 0

  constructor(index: number, writers: number, random: Random, content: Content) {
    this.#index = index
    this.#writers = writers
    this.random = random
    this.#content = content
  }

  /** Draws up to `count` different numbers of this writer's items, out of about `total` items. */
  drawItems(count: number, total: number): number[] {
    const own = Math.ceil(total / this.#writers)
    const draw = (): number => this.random.below(own) * this.#writers + this.#index
    return [...new Set(Array.from({ length: count }, draw))]
  }

  nextVersion(): number {
    return ++this.#version
  }

  /** Returns a value whose length is uniform from `min` to `max`. */
  value(name: string, version: number, [min, max]: readonly [number, number]): Buffer {
    const length = min + this.random.below(max - min + 1)
    this.bytes += length
    return this.#content.create(name, version, length)
  }
}
