import { expect, test } from 'vitest'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { text } from '../../../src/client/codecs/codecs.ts'
import { PermanentError, type Queue, queue, schedule } from '../../../src/layers/queue/index.ts'
import { type Simulation, simulate } from '../../../src/testing/index.ts'
import { longTest } from '../../long-test.ts'
import { scaled, seeds } from '../../scale.ts'
import { collect, SMALL, until } from './queue-fixture.ts'

const EACH_SECOND = { name: 'tick', cron: '* * * * * *' }
const HOUR_MS = 3_600_000
const SEEDS = seeds(scaled(1, 12))

const itself = (time: number): number => time
const timesIn = async (jobs: Queue<number>) =>
  (await collect(jobs.pendingJobs())).map(({ value }) => value)
const series = (first: number, length: number, step: number) =>
  Array.from({ length }, (_, i) => first + i * step)

function signalAfter(sim: Simulation, ms: number): AbortSignal {
  const stop = new AbortController()
  sim.after(ms, () => stop.abort())
  return stop.signal
}

test.each(SEEDS)('each time gives one job, through faults and dead letters: %i', async (seed) => {
  const faults = ['kill', 'cut', 'pause', 'crash'] as const
  await simulate({ seed, partitions: 2, faults }, async (sim) => {
    const signal = signalAfter(sim, 26_000)
    const end = sim.now() + 26_000
    const stop = new AbortController()
    const onError = () => {}
    sim.cluster.nodes[0].shiftClock(HOUR_MS)
    const processes = [-HOUR_MS, 0, HOUR_MS].map((skewMs) =>
      sim.cluster.spawn((kv) => {
        const { clock } = internalsOf(kv, 'test').context
        const wall = clock.wall.bind(clock)
        clock.wall = () => wall() + skewMs
        const jobs = queue<number>(kv, 'q')
        const working = jobs.work({ ttl: 1_000, signal: stop.signal, onError }, (job) => {
          if (job.value % 3_000 === 0) throw new PermanentError('declined')
          return job.complete((tx) => tx.put(`done/${job.id}`, job.value))
        })
        return Promise.all([working, schedule(jobs, { ...EACH_SECOND, signal, onError }, itself)])
      })
    )
    await sim.sleep(20_000)
    await sim.cluster.heal()
    const [kv] = sim.clients
    const jobs = queue<number>(kv, 'q')
    await until(sim, async () => signal.aborted && (await jobs.counts()).pending === 0)
    stop.abort()
    await Promise.all(processes)
    const dead = await collect(jobs.deadLetters())
    const done = await collect(kv.scan<number>({ prefix: 'done/' }))
    const times = [...dead, ...done].map(({ value }) => value).sort()
    expect(times).toEqual(series(times[0] ?? 0, times.length, 1_000))
    expect(Math.abs(end - (times.at(-1) ?? 0))).toBeLessThan(2_000)
    expect(Math.min(dead.length, done.length)).toBeGreaterThan(2)
  })
})

test('missed times get the jobs that were asked for', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    const latest = Math.floor(sim.now() / 60_000) * 60_000 - HOUR_MS / 2
    const cron = `${new Date(latest).getUTCMinutes()} * * * *`
    const restart = async (name: string, next: number, options: object) => {
      await kv
        .namespace(`queue/{${name}}/`, { codec: text })
        .put('cron/s', `${latest - 3 * HOUR_MS} ${next}`)
      const jobs = queue<number>(kv, name)
      const all = { name: 's', cron, signal: signalAfter(sim, 1_000), ...options }
      await Promise.all([schedule(jobs, all, itself), schedule(jobs, all, itself)])
      return await timesIn(jobs)
    }
    const first = latest - 2 * HOUR_MS
    expect(await restart('default', first, {})).toEqual([latest])
    expect(await restart('all', first, { missed: 'all' })).toEqual(series(first, 3, HOUR_MS))
    expect(await restart('none', first, { missed: 'none' })).toEqual([])
    expect(await restart('keyed', first, { missed: 'all', key: 'k' })).toEqual([first])
    expect(await restart('was daily', latest + 21 * HOUR_MS, { missed: 'all' })).toEqual([])
    expect(await restart('was later', latest + 60_000, {})).toEqual([latest])
    expect(await restart('was later, none', latest + 60_000, { missed: 'none' })).toEqual([])
    const all = await restart('was later, all', first + 60_000, { missed: 'all' })
    expect(all).toEqual(series(first, 3, HOUR_MS))
    const daily = { cron: cron.replace('*', String(new Date(latest).getUTCHours())) }
    expect(await restart('was not yet due', latest + HOUR_MS, daily)).toEqual([latest])
  })
})

test('a change without downtime adds no job long after its time', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    const now = Math.floor(sim.now() / 60_000) * 60_000
    const inHours = (hours: number) => now + hours * HOUR_MS
    const store = (name: string, last: number, next: number) =>
      kv.namespace(`queue/{${name}}/`, { codec: text }).put('cron/s', `${last} ${next}`)
    const runDaily = async (name: string, hours: number, ms = 1_000) => {
      const date = new Date(inHours(hours))
      const cron = `${date.getUTCMinutes()} ${date.getUTCHours()} * * *`
      const jobs = queue<number>(kv, name)
      await schedule(jobs, { name: 's', cron, signal: signalAfter(sim, ms) }, itself)
      return await timesIn(jobs)
    }
    for (const [last, next, moved] of [
      [-22, 2, -2],
      [-23, 1, -10],
      [-1, 1, -0.5]
    ] as const) {
      await store(`by ${moved}`, inHours(last), inHours(next))
      expect.soft(await runDaily(`by ${moved}`, moved), `by ${moved}`).toEqual([])
    }
    const running = runDaily('both', -2, 35_000)
    await sim.sleep(1_000)
    await store('both', inHours(-24), now)
    expect(await running, 'the run of a process with the old expression').toEqual([])
  })
})

test('two expressions of one schedule share their times, and end with their client', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv, other] = sim.clients
    const calls = ['*/2 * * * * *', '*/3 * * * * *'].map((cron) =>
      schedule(queue(other, 'q'), { name: 's', cron }, itself)
    )
    await sim.sleep(8_000)
    await Promise.all([other.close(), ...calls])
    const times = await timesIn(queue(kv, 'q'))
    const isNamed = (time: number) => time % 2_000 === 0 || time % 3_000 === 0
    expect(times.slice(0, 4)).toEqual(series(times[0] ?? 0, 6, 1_000).filter(isNamed))
  })
})

longTest('a schedule follows the clocks of the cluster, and repeats no time', async () => {
  await simulate(SMALL, async (sim) => {
    const jobs = queue<number>(sim.clients[0], 'q')
    const errors: unknown[] = []
    let shiftMs = 0
    const setDate = async (date: string): Promise<void> => {
      const by = Date.parse(date) - sim.now() - shiftMs
      shiftMs += by
      sim.cluster.nodes[0].shiftClock(by)
      await sim.sleep(45_000)
    }
    await setDate('2040-10-27T00:00Z')
    const nightly = { name: 's', cron: '30 2 * * *', timeZone: 'Europe/Berlin' }
    void schedule(jobs, { ...nightly, missed: 'all', onError: (e) => errors.push(e) }, itself)
    await sim.sleep(1_000)
    await setDate('2040-10-29T12:00Z')
    await setDate('2040-10-28T00:29:50Z')
    const dates = ['2040-10-27T00:30Z', '2040-10-28T00:30Z', '2040-10-29T01:30Z']
    expect(await timesIn(jobs)).toEqual(dates.map(Date.parse))
    expect(String(errors[0])).toContain('clocks were set back')
  })
})

test('many schedules take turns, are quiet until they are due, and end separately', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv, other] = sim.clients
    const due = new Date(sim.now() + 33_000)
    const cron = `${due.getUTCSeconds()} ${due.getUTCMinutes()} * * * *`
    const [early, late] = [signalAfter(sim, 1), signalAfter(sim, 48_000)]
    const jobs = queue<number>(kv, 'q')
    let [running, runningMax] = [0, 0]
    const all = series(0, 1_200, 1).map((i) =>
      schedule(jobs, { name: `c${i}`, cron, signal: i < 100 ? early : late }, async () => {
        runningMax = Math.max(runningMax, ++running)
        await sim.sleep(i < 140 ? 4_000 : 10)
        running--
        return i
      })
    )
    const wrong = schedule(jobs, { name: 'wrong', cron: '61 * * * *' }, itself)
    await expect(wrong).rejects.toThrow('is invalid')
    await sim.sleep(1_000)
    // A schedule that read its progress would store it again.
    const progress = 'queue/{q}/cron/c500'
    expect(await other.delete(progress)).toMatchObject({ existed: true })
    await sim.sleep(Number(due) - sim.now() - 1_100)
    expect(await other.has(progress)).toBe(false)
    await Promise.all(all)
    expect(runningMax).toBeGreaterThan(40)
    expect(runningMax).toBeLessThan(100)
    expect(await queue(other, 'q').counts()).toMatchObject({ pending: 1_100 })
    expect(internalsOf(kv, 'test').watches.size).toBe(0)
  })
})

test('a wrong schedule is refused', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const jobs = queue(kv, 'q')
    await kv.put('queue/{q}/cron/taken', 1)
    for (const [options, message] of [
      [{ cron: '61 * * * *' }, 'is invalid'],
      [{ cron: '0 0 0 * * * 2030' }, 'is invalid'],
      [{ cron: '2030-01-01T00:00:00' }, 'five or six fields'],
      [{ cron: '0 0 30 2 *' }, 'no date matches'],
      [{ timeZone: 'Berlin' }, 'timeZone must be'],
      [{ timezone: 'UTC' }, 'timezone'],
      [{ name: '' }, 'the name of a schedule'],
      [{ name: 'taken' }, 'not written by a schedule'],
      [{ missed: 'skip' }, 'missed must be']
    ] as [object, string][])
      await expect(schedule(jobs, { ...EACH_SECOND, ...options }, itself)).rejects.toThrow(message)
    await expect(schedule(kv as never, EACH_SECOND, itself)).rejects.toThrow('result of queue()')
    const failing = () => Promise.reject(new Error('no value'))
    await expect(schedule(jobs, EACH_SECOND, failing)).rejects.toThrow('no value')
  })
})
