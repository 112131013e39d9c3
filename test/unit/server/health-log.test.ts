import { expect, test } from 'vitest'
import { HEALTH_CHECK_MS, HealthLog } from '../../../src/server/health-log.ts'
import { RecordingLogger } from './heard-log.ts'
import { LoggedCluster } from './watched-cluster.ts'

// Goal: what an operator must know is written down, once, by the node that sees it.

/** Looks at each node of a cluster once a second, into a log of its own. */
class Fixture {
  readonly logged: LoggedCluster
  readonly logs: RecordingLogger[] = []
  readonly #ticks: (() => void)[] = []

  constructor(seed: string) {
    this.logged = new LoggedCluster(seed, { slowMs: 0 })
    for (const { machine, life } of this.logged.cluster.nodes) {
      if (machine === undefined || life === undefined) throw new Error('a node is down')
      const log = new RecordingLogger()
      const healthLog = new HealthLog(machine, log, life.clock)
      this.logs.push(log)
      this.#ticks.push(() => life.alive && healthLog.tick())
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
  log.events.filter((event) => !/^leads/.test(event))

test('a healthy node says what it leads and by which map, and then nothing', () => {
  const fixture = new Fixture('healthy')
  fixture.run(20)
  const led = fixture.logs.flatMap((log) => log.of('leads'))
  expect(led.reduce((sum, { count }) => sum + Number(count), 0)).toBe(3)
  for (const log of fixture.logs) {
    expect(otherEvents(log)).toEqual(['cluster map'])
    expect(log.of('cluster map')).toEqual([{ epoch: 1, nodes: 3 }])
  }
})

test('leadership that moves is told by both sides', () => {
  const fixture = new Fixture('moves')
  fixture.run(2)
  const [first] = fixture.logged.cluster.nodes
  const before = fixture.logs.map((log) => log.lines.length)
  const led = [...(first?.machine?.host.replicas() ?? [])].filter(({ isLeader }) => isLeader)
  expect(led.length).toBeGreaterThan(0)
  for (const replica of led) replica.stepDown()
  fixture.run(10)
  const after = fixture.logs.map((log, i) => log.events.slice(before[i]))
  expect(after.flat()).toContain('leads no more')
  expect(after.flat()).toContain('leads')
})

test('a group without a majority is told, and when it has a leader again', () => {
  const fixture = new Fixture('no majority')
  fixture.run(2)
  for (const i of [1, 2]) fixture.logged.cluster.nodes[i]?.life?.pause(30_000)
  fixture.run(20)
  const [warning, ...more] = fixture.log(0).of('groups without a leader')
  expect(warning).toMatchObject({ groups: [0, 1, 2], count: 3 })
  expect(Number(warning?.forMs)).toBeGreaterThanOrEqual(5_000)
  expect(more).toEqual([])
  fixture.run(30)
  expect(fixture.log(0).of('all groups have a leader')).toHaveLength(1)
})

test('a process that was held up knows it', () => {
  const fixture = new Fixture('held up')
  fixture.run(2)
  // Two seconds in which nobody looked.
  fixture.logged.cluster.run(2_000)
  fixture.run(1)
  const [fields] = fixture.log(0).of('process was held up')
  expect(Number(fields?.forMs)).toBeGreaterThanOrEqual(1_900)
})

test('a slow disk is told for as long as it is slow', () => {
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
  expect(all).toContain('disk syncs slowly')
  const slow = all.filter((event) => event === 'disk syncs slowly').length
  expect(all.filter((event) => event === 'disk syncs well again')).toHaveLength(slow)
  expect(slow).toBeLessThanOrEqual(3)
  const [fields] = fixture.logs.flatMap((log) => log.of('disk syncs slowly'))
  expect(Number(fields?.syncMs)).toBeGreaterThan(500)
})

test('a clock that is off is told', () => {
  const fixture = new Fixture('clock')
  fixture.run(3)
  fixture.logged.cluster.nodes[1]?.life?.shiftWall(3_000)
  fixture.run(15)
  const [fields] = fixture.log(1).of('clock is off')
  expect(Number(fields?.offsetMs)).toBeGreaterThan(2_500)
  expect(fixture.log(0).of('clock is off')).toEqual([])
  fixture.logged.cluster.nodes[1]?.life?.shiftWall(-3_000)
  fixture.run(15)
  expect(fixture.log(1).of('clock is right again')).toHaveLength(1)
})

test('load that is shed is told with its amount', () => {
  const fixture = new Fixture('shed')
  fixture.run(2)
  const { machine } = fixture.logged.cluster.nodes[0] ?? {}
  if (machine !== undefined) machine.requestLog.shed += 7
  fixture.run(1)
  expect(fixture.log(0).of('load is shed')).toMatchObject([{ refused: 7 }])
  fixture.run(5)
  expect(fixture.log(0).of('load is shed no more')).toHaveLength(1)
})
