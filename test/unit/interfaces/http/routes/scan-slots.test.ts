import { expect, test } from 'vitest'
import type { Cancel } from '../../../../../src/base/platform/clock.ts'
import { failure } from '../../../../../src/base/protocol/errors.ts'
import { ScanSlots } from '../../../../../src/interfaces/http/routes/scan-slots.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

const WORK_MS = 1_000

/** Models a node that shares its time among the active scans, so two take twice as long. */
class Fixture {
  readonly sim = new Simulator('slots')
  readonly process = this.sim.spawn('node')
  readonly slots = new ScanSlots(failure('overloaded', 'busy'), this.process)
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
      this.process.timers.after(10, step)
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
    return this.slots.run<void>(timeoutMs, start, (failed) => {
      if (failed !== undefined) this.ended.push(`${name} is late`)
    })
  }

  advance(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }
}

test('scans run one at a time in FIFO order, and the rest time out', () => {
  const fixture = new Fixture()
  for (const name of 'abcdefgh') fixture.scan(name)
  expect(fixture.active).toEqual(['a'])
  fixture.advance(4_500)
  expect(fixture.ended).toEqual(['a', 'b', 'c', 'd'])
  fixture.advance(5_000)
  expect(fixture.ended.slice(4)).toEqual(['g is late', 'h is late', 'e', 'f'])
  fixture.scan('i')
  expect(fixture.active).toEqual(['i'])
})

test('a cancelled scan frees its slot or leaves the queue', () => {
  const fixture = new Fixture()
  const [first, , third] = ['a', 'b', 'c', 'd'].map((name) => fixture.scan(name))
  third?.()
  first?.()
  first?.()
  expect(fixture.active).toEqual(['b'])
  fixture.advance(10_000)
  expect(fixture.ended.sort()).toEqual(['b', 'd'])
  first?.()
  fixture.scan('e')
  fixture.scan('f')
  expect(fixture.active).toEqual(['e'])
})
