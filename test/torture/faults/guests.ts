import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as wait } from 'node:timers/promises'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { duration, type Fault, NO_OBSTACLE, one, type Scene } from './fault.ts'

const POLL_MS = 200
/** Time limit for moving replicas while nodes are being killed. */
const MOVED_MS_MAX = 120_000
const KILLS_MAX = 3
/** The exit code of a removed node. */
const REMOVED = 2

/** Adds a node and removes it again, and kills random nodes while replicas move. */
export const guest: Fault = {
  name: 'guest',
  obstacle: NO_OBSTACLE,
  strike: async (scene) => {
    const visit = new Visit(scene, join(scene.arena.options.directory, 'guest'))
    const ills = await visit.settle()
    return ills.length > 0 ? ills : await visit.end()
  }
}

/** A temporary member of the cluster. */
export class Visit {
  readonly #scene: Scene
  readonly #data: string
  #process: NodeProcess

  /** Starts the node. `data` is a new directory or that of an existing member. */
  constructor(scene: Scene, data: string) {
    this.#scene = scene
    this.#data = data
    this.#process = this.#start()
    scene.note('add an extra node')
  }

  /** Waits until the node has replicas and returns any problems. */
  async settle(): Promise<string[]> {
    const id = await this.#id()
    const has = await this.#underFire(async () => {
      const [node = 0] = this.#scene.arena.alive
      const status = await this.#scene.arena.status(node)
      return status?.nodes.some((one) => one.id === id && one.replicas > 0) === true
    })
    return has ? [] : [`the extra node received no replicas:\n${this.#process.log.slice(-1_500)}`]
  }

  /** Removes the node, waits for its exit, and returns any problems. */
  async end(): Promise<string[]> {
    const { arena, note } = this.#scene
    const id = await this.#id()
    note('remove the extra node')
    const isGone = await this.#underFire(async () => {
      await arena.remove(id)
      return this.#process.ending === REMOVED
    })
    this.#process.kill('SIGKILL')
    await this.#process.ended()
    rmSync(this.#data, { recursive: true })
    return isGone ? [] : [`the removed node did not exit:\n${this.#process.log.slice(-1_500)}`]
  }

  /** Polls `isOver` and kills up to KILLS_MAX nodes meanwhile. Returns false on timeout. */
  async #underFire(isOver: () => Promise<boolean>): Promise<boolean> {
    const { random } = this.#scene
    const end = performance.now() + MOVED_MS_MAX
    let kills = random.below(KILLS_MAX + 1)
    while (performance.now() < end) {
      if (await isOver()) return true
      await wait(POLL_MS)
      if (kills-- > 0) await this.#killSome()
    }
    return false
  }

  async #killSome(): Promise<void> {
    const { arena, random, note } = this.#scene
    await wait(duration(this.#scene, 20, 2_000))
    const victim = one(random, [...arena.all, -1])
    note(`kill -9 ${victim < 0 ? 'the extra node' : victim} while partitions move`)
    if (victim >= 0) {
      await arena.kill(victim)
      arena.start(victim)
      return
    }
    if (this.#process.ending !== undefined) return
    this.#process.kill('SIGKILL')
    await this.#process.ended()
    this.#process = this.#start()
  }

  #start(): NodeProcess {
    const { arena } = this.#scene
    const place = arena.options.nodes
    const process = arena.startAs({ place, data: this.#data, name: 'guest', node: -1 })
    arena.expectEnd(process, REMOVED, 'SIGKILL')
    return process
  }

  async #id(): Promise<string> {
    const address = await this.#process.listening()
    return address.slice(address.lastIndexOf('/') + 1)
  }
}
