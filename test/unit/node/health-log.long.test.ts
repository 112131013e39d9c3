import { expect, test } from 'vitest'
import { HEALTH_CHECK_MS, HealthLog } from '../../../src/node/health-log.ts'
import { RecordingLogger } from '../../support/server/recording-logger.ts'
import { LoggedCluster } from '../core/server/logged-cluster.ts'

// Goal: a node logs each event that matters to the operator, once.

/** Runs a HealthLog with a separate logger for each node of a cluster. */
class Fixture {
  readonly logged: LoggedCluster
  readonly logs: RecordingLogger[] = []
  readonly #ticks: (() => void)[] = []

  constructor(seed: string) {
    this.logged = new LoggedCluster(seed, { slowMs: 0 })
    for (const { server, process } of this.logged.cluster.nodes) {
      if (server === undefined || process === undefined) throw new Error('a node is down')
      const log = new RecordingLogger()
      const healthLog = new HealthLog(server, log, process.clock)
      this.logs.push(log)
      this.#ticks.push(() => process.alive && healthLog.tick())
    }
  }

  run(seconds: number): void {
    for (let second = 0; second < seconds; second++) {
      this.logged.cluster.run(HEALTH_CHECK_MS)
      for (const tick of this.#ticks) tick()
    }
  }

  log(i: number): RecordingLogger {
    return this.logs[i] as RecordingLogger
  }
}

const otherEvents = (log: RecordingLogger): string[] =>
  log.events.filter((event) => !/^(became leader|lost leadership)$/.test(event))

test('a healthy node logs only its map and its leaderships', () => {
  const fixture = new Fixture('healthy')
  fixture.run(20)
  const led = fixture.logs.flatMap((log) => log.of('became leader'))
  expect(led.reduce((sum, { count }) => sum + Number(count), 0)).toBe(3)
  for (const log of fixture.logs) {
    expect(otherEvents(log)).toEqual(['cluster map updated'])
    expect(log.of('cluster map updated')).toEqual([{ epoch: 1, nodes: 3, logs: 2 }])
  }
})

test('the old and the new leader both log a leader change', () => {
  const fixture = new Fixture('moves')
  fixture.run(2)
  const [first] = fixture.logged.cluster.nodes
  const before = fixture.logs.map((log) => log.lines.length)
  const led = [...(first?.server?.nodeReplicas.logs() ?? [])].filter(({ isLeader }) => isLeader)
  expect(led.length).toBeGreaterThan(0)
  for (const replica of led) replica.stepDown()
  fixture.run(10)
  const after = fixture.logs.map((log, i) => log.events.slice(before[i]))
  expect(after.flat()).toContain('lost leadership')
  expect(after.flat()).toContain('became leader')
})

test('logs when partitions lose and regain their leader', () => {
  const fixture = new Fixture('no majority')
  fixture.run(2)
  for (const i of [1, 2]) fixture.logged.cluster.nodes[i]?.process?.pause(30_000)
  fixture.run(20)
  const [warning, ...more] = fixture.log(0).of('partitions without a leader')
  expect(warning).toMatchObject({ groups: [0, 1, 2], count: 3 })
  expect(Number(warning?.forMs)).toBeGreaterThanOrEqual(5_000)
  expect(more).toEqual([])
  fixture.run(30)
  expect(fixture.log(0).of('all partitions have a leader')).toHaveLength(1)
})

test('logs a process pause', () => {
  const fixture = new Fixture('held up')
  fixture.run(2)
  // Two seconds pass without a health check.
  fixture.logged.cluster.run(2_000)
  fixture.run(1)
  const [fields] = fixture.log(0).of('process did not run for a while')
  expect(Number(fields?.forMs)).toBeGreaterThanOrEqual(1_900)
})

test('logs a slow disk and its recovery', () => {
  const fixture = new Fixture('slow disk')
  fixture.run(2)
  fixture.logged.slowDisks(700)
  for (let i = 0; i < 5; i++) {
    fixture.logged.put(`key ${i}`)
    fixture.run(1)
  }
  fixture.logged.slowDisks(0)
  fixture.run(10)
  const all = fixture.logs.flatMap((log) => otherEvents(log))
  expect(all).toContain('disk syncs are slow')
  const slow = all.filter((event) => event === 'disk syncs are slow').length
  expect(all.filter((event) => event === 'disk syncs are back to normal')).toHaveLength(slow)
  expect(slow).toBeLessThanOrEqual(3)
  const [fields] = fixture.logs.flatMap((log) => log.of('disk syncs are slow'))
  expect(Number(fields?.syncMs)).toBeGreaterThan(500)
})

test('logs clock skew on the skewed node only', () => {
  const fixture = new Fixture('clock')
  fixture.run(3)
  fixture.logged.cluster.nodes[1]?.process?.shiftWall(3_000)
  fixture.run(15)
  const [fields] = fixture.log(1).of('clock differs from the other nodes')
  expect(Number(fields?.offsetMs)).toBeGreaterThan(2_500)
  expect(fixture.log(0).of('clock differs from the other nodes')).toEqual([])
  fixture.logged.cluster.nodes[1]?.process?.shiftWall(-3_000)
  fixture.run(15)
  expect(fixture.log(1).of('clock matches the other nodes again')).toHaveLength(1)
})

test('logs the number of shed requests', () => {
  const fixture = new Fixture('shed')
  fixture.run(2)
  const { server } = fixture.logged.cluster.nodes[0] ?? {}
  if (server !== undefined) server.requestLog.shed += 7
  fixture.run(1)
  expect(fixture.log(0).of('rejecting requests, node overloaded')).toMatchObject([{ refused: 7 }])
  fixture.run(5)
  expect(fixture.log(0).of('accepting all requests again')).toHaveLength(1)
})

test('the check before readiness logs the map, so that the line does not follow `ready`', () => {
  const [{ server, process } = {}] = new Fixture('healthy').logged.cluster.nodes
  if (server === undefined || process === undefined) throw new Error('a node is down')
  const log = new RecordingLogger()
  new HealthLog(server, log, process.clock).checkGroups()
  expect(log.events).toContain('cluster map updated')
})
