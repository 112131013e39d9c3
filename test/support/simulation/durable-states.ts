import type { GroupId } from '../../../src/base/protocol/ids.ts'
import { META_KEY } from '../../../src/core/state/rows/row-keys.ts'
import { decodeMeta, type Meta } from '../../../src/core/state/saved-state/meta.ts'
import {
  GROUP_POINTER,
  groupOfPointerKey,
  POINTERS,
  pointerKey,
  stateKey,
  statePrefix
} from '../../../src/core/storage/layout/store-keys.ts'
import type { SimulatedDisk } from '../../../src/testing/simulation/disk.ts'
import type { SimulatedStore } from '../../../src/testing/simulation/state-store.ts'
import { durableValue } from './durable-values.ts'

/** The meta records that a node would find after the worst possible power loss. */
export class DurableStates {
  readonly #disk: SimulatedDisk
  readonly #store: SimulatedStore
  readonly #metas = new Map<GroupId, Meta | undefined>()
  #hosts: Map<GroupId, GroupId> | undefined
  #version = -1

  constructor(disk: SimulatedDisk, store: SimulatedStore) {
    this.#disk = disk
    this.#store = store
  }

  meta(group: GroupId): Meta | undefined {
    this.#forgetIfChanged()
    if (!this.#metas.has(group)) this.#metas.set(group, this.#read(group))
    return this.#metas.get(group)
  }

  /** The stored host that lists the partition as its guest, at its stored index. */
  hostOf(guest: GroupId): GroupId | undefined {
    this.#forgetIfChanged()
    this.#hosts ??= new Map(
      this.#store.all(POINTERS).flatMap(([key]) => {
        const host = groupOfPointerKey(key)
        const role = this.meta(host)?.role
        return (typeof role === 'object' ? role.guests : [])
          .filter(({ group, index }) => this.meta(group)?.index === index)
          .map(({ group }) => [group, host] as const)
      })
    )
    return this.#hosts.get(guest)
  }

  #forgetIfChanged(): void {
    if (this.#version === this.#store.version) return
    this.#version = this.#store.version
    this.#metas.clear()
    this.#hosts = undefined
  }

  #read(group: GroupId): Meta | undefined {
    const pointer = this.#store.get(pointerKey(group))
    if (pointer === undefined) return undefined
    const { generation, live } = GROUP_POINTER.decode(pointer)
    const key = stateKey(statePrefix(group, generation), META_KEY)
    const row = live ? this.#store.get(key) : undefined
    return row && decodeMeta(durableValue(this.#disk, key, row))
  }
}
