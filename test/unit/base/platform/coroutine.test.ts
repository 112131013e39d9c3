import { expect, test } from 'vitest'
import {
  type Coroutine,
  inParallel,
  runCoroutine,
  sleep,
  spawn,
  suspend,
  Task,
  within
} from '../../../../src/base/platform/coroutine.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

/** Waits that the test ends by hand, and a log of all that happens. */
class Waits {
  readonly log: string[] = []
  readonly #ends = new Map<string, (result?: string) => void>()

  readonly note = (event: unknown): void => void this.log.push(String(event))

  end(name: string, result?: string): void {
    this.#ends.get(name)?.(result)
  }

  /** Like a call of the router, the wait calls back when it is stopped. */
  *wait(name: string, onStart = (): void => {}): Coroutine<string | undefined> {
    try {
      return yield* suspend<string | undefined>((done) => {
        this.note(`start ${name}`)
        this.#ends.set(name, done)
        onStart()
        return () => {
          this.note(`stop ${name}`)
          done('stopped')
        }
      })
    } finally {
      this.note(`leave ${name}`)
    }
  }

  *both(): Coroutine<string> {
    return `${yield* this.wait('a')} ${yield* this.wait('b')}`
  }
}

test('waits that end synchronously need no stack', () => {
  const one = (): Coroutine<number> => suspend((done) => done(1))
  let sum = 0
  function* add(): Coroutine<undefined> {
    sum += yield* one()
  }
  function* addAll(): Coroutine {
    for (let i = 0; i < 100_000; i++) yield* add()
    yield* inParallel(Array.from({ length: 100_000 }), 2, add, () => undefined)
  }
  runCoroutine(addAll())
  expect(sum).toBe(200_000)
})

test('only the first callback of a wait resumes the coroutine', () => {
  const waits = new Waits()
  spawn(waits.both(), waits.note)
  waits.end('a', 'first')
  waits.end('a', 'second')
  waits.end('b', 'third')
  expect(waits.log.at(-1)).toBe('first third')
})

test('cancelling stops the wait and runs the finally blocks, without a result', () => {
  const waits = new Waits()
  const cancel = spawn(waits.both(), waits.note)
  cancel()
  cancel()
  expect(waits.log).toEqual(['start a', 'stop a', 'leave a'])
})

test('a task can be ended by the wait that it is starting', () => {
  const waits = new Waits()
  const wait = waits.wait('a', () => task.end('ended'))
  const task: Task<string | undefined> = new Task(wait, waits.note)
  task.start()
  task.end('again')
  expect(waits.log).toEqual(['start a', 'ended', 'stop a', 'leave a'])
})

test('a task that cancels itself starts no further wait', () => {
  const waits = new Waits()
  function* run(): Coroutine {
    task.cancel()
    yield* waits.wait('a')
  }
  const task: Task = new Task(run(), waits.note)
  task.start()
  expect(waits.log).toEqual(['leave a'])
})

test('an interrupted task goes on, and each of its waits is stopped', () => {
  const waits = new Waits()
  const task = new Task(waits.both(), waits.note)
  task.start()
  task.interrupt()
  expect(waits.log.join()).toBe('start a,stop a,leave a,start b,stop b,leave b,stopped stopped')
})

test('a dropped coroutine runs no finally block', () => {
  const waits = new Waits()
  let isDropped = false
  function* run(): Coroutine {
    yield* waits.both()
  }
  runCoroutine(run(), () => isDropped)
  isDropped = true
  waits.end('a')
  expect(waits.log).toEqual(['start a'])
})

test('parallel coroutines keep their limit, and the first verdict cancels the others', () => {
  const waits = new Waits()
  const all = inParallel(
    ['a', 'b', 'c', 'd'],
    2,
    (name) => waits.wait(name),
    (verdict) => verdict
  )
  spawn(all, waits.note)
  waits.end('b')
  waits.end('c', 'failed')
  expect(waits.log.join()).toBe('start a,start b,leave b,start c,leave c,stop a,leave a,failed')
})

test.each([
  [50, 'slept'],
  [150, undefined]
])('a sleep of %i ms within 100 ms gives %s', (ms, expected) => {
  const sim = new Simulator('within')
  const { timers } = sim.spawn('client')
  const results: unknown[] = []
  function* nap(): Coroutine<string> {
    yield* sleep(timers, ms)
    results.push('woke')
    return 'slept'
  }
  spawn(within(timers, 100, nap()), (result) => results.push(result))
  sim.runUntil(sim.now + 1_000)
  expect(results).toEqual(expected === undefined ? [undefined] : ['woke', expected])
})
