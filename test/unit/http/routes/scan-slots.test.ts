import { expect, test } from 'vitest'
import { ScanSlots } from '../../../../src/http/routes/scans.ts'
import type { Cancel } from '../../../../src/platform/clock.ts'
import { Simulator } from '../../../../src/simulation/simulator.ts'

// Goal: of more wide scans than a node can serve in their time, as many end as would one by one.

const WORK_MS = 1_000

/** A node that reads for all active scans in turn: two of them take twice as long. */
class Scene {
  readonly world = new Simulator('slots')
  readonly life = this.world.spawn('node')
  readonly slots = new ScanSlots(this.life.clock, this.life.timers)
  readonly ended: string[] = []
  readonly #active = new Map<string, { leftMs: number; done: () => void }>()

  constructor() {
    const step = (): void => {
      for (const [name, scan] of [...this.#active]) {
        scan.leftMs -= 10 / this.#active.size
        if (scan.leftMs > 0) continue
        this.#active.delete(name)
        this.ended.push(name)
        scan.done()
      }
      this.life.timers.after(10, step)
    }
    step()
  }

  get active(): string[] {
    return [...this.#active.keys()]
  }

  scan(name: string, timeoutMs = 5_000): Cancel {
    const start = (leftMs: number, done: () => void): Cancel => {
      expect(leftMs).toBeLessThanOrEqual(timeoutMs)
      this.#active.set(name, { leftMs: WORK_MS, done })
      return () => {
        if (this.#active.delete(name)) done()
      }
    }
    return this.slots.take(timeoutMs, start, () => this.ended.push(`${name} is late`))
  }

  pass(ms: number): void {
    this.world.runUntil(this.world.now + ms)
  }
}

test('scans read one by one, in the order they came, and the rest are late', () => {
  const scene = new Scene()
  for (const name of 'abcdefgh') scene.scan(name)
  expect(scene.active).toEqual(['a'])
  scene.pass(4_500)
  expect(scene.ended).toEqual(['a', 'b', 'c', 'd'])
  scene.pass(5_000)
  expect(scene.ended.slice(4)).toEqual(['g is late', 'h is late', 'e', 'f'])
  scene.scan('i')
  expect(scene.active).toEqual(['i'])
})

test('a scan that is given up leaves its slot, or the queue, to others', () => {
  const scene = new Scene()
  const [first, , third] = ['a', 'b', 'c', 'd'].map((name) => scene.scan(name))
  third?.()
  first?.()
  first?.()
  expect(scene.active).toEqual(['b'])
  scene.pass(10_000)
  expect(scene.ended.sort()).toEqual(['b', 'd'])
  first?.()
  scene.scan('e')
  scene.scan('f')
  expect(scene.active).toEqual(['e'])
})
