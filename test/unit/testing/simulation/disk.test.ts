import { expect, test } from 'vitest'
import { DiskFault } from '../../../../src/base/platform/disk.ts'
import { seededRandom } from '../../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import {
  appendTo,
  applyPowerLoss,
  contentOf,
  durableFile,
  emptyFile,
  POWER_LOSS_OUTCOMES,
  type PowerLossOutcome,
  SimulatedDisk
} from '../../../../src/testing/simulation/disk.ts'
import {
  type Process,
  ProcessKilled,
  Simulator
} from '../../../../src/testing/simulation/simulator.ts'

interface Fixture {
  sim: Simulator
  disk: SimulatedDisk
  process: Process
}

function setUp(): Fixture {
  const sim = new Simulator('disk')
  const disk = new SimulatedDisk(sim, 'a', { syncMs: [1, 2] })
  const process = sim.spawn('life')
  disk.attach(process)
  return { sim, disk, process }
}

const contents = (disk: SimulatedDisk): string[] =>
  disk.list().map((name) => `${name}=${utf8Text(disk.read(name, 0, 10_000)) ?? ''}`)

/** Returns the distinct disk contents after `prepare` and a power loss, over 200 seeds. */
function outcomes(prepare: (fixture: Fixture) => void): Set<string> {
  const seen = new Set<string>()
  for (let seed = 0; seed < 200; seed++) {
    const fixture = setUp()
    prepare(fixture)
    fixture.process.end()
    fixture.disk.crash(seededRandom(String(seed)))
    seen.add(contents(fixture.disk).join(' '))
  }
  return seen
}

const synced = ({ sim, disk }: Fixture, text: string): void => {
  const file = disk.open('a')
  file.append(utf8(text))
  file.sync(() => {})
  disk.syncDirectory(() => {})
  sim.runUntil(sim.now + 10)
}

test('synced data survives every power loss', () => {
  expect([...outcomes((fixture) => synced(fixture, 'safe'))]).toEqual(['a=safe'])
})

test('unsynced data may be kept, lost or partly kept', () => {
  const seen = outcomes((fixture) => {
    synced(fixture, 'safe')
    fixture.disk.open('a').append(utf8('1234'))
  })
  expect(seen).toContain('a=safe1234')
  expect(seen).toContain('a=safe')
  expect(seen).toContain('a=safe12')
  expect(seen).toContain('a=safe\0\0\0\0')
})

test('sectors reach the disk in any order', () => {
  const seen = outcomes((fixture) => {
    synced(fixture, 'safe')
    fixture.disk.open('a').append(utf8('x'.repeat(1200)))
  })
  const reordered = [...seen].some((text) => /^a=safe\0+x+/.test(text))
  expect(reordered).toBe(true)
})

test('a sync covers only earlier appends, and only once it completes', () => {
  const under = outcomes(({ disk }) => {
    const file = disk.open('a')
    file.append(utf8('1'))
    file.sync(() => {})
  })
  expect(under).toContain('')
  const after = outcomes(({ sim, disk }) => {
    const file = disk.open('a')
    disk.syncDirectory(() => {})
    file.append(utf8('1'))
    file.sync(() => {})
    file.append(utf8('2'))
    sim.runUntil(10)
  })
  expect(after).toContain('a=1')
  expect(after).toContain('a=12')
})

test('a crash may undo creations and removals without a directory sync', () => {
  const fixture = outcomes(({ sim, disk }) => {
    const file = disk.open('a')
    file.append(utf8('1'))
    file.sync(() => {})
    sim.runUntil(10)
  })
  expect([...fixture].sort()).toEqual(['', 'a=1'])
  const removed = outcomes((it) => {
    synced(it, 'safe')
    it.disk.remove('a')
  })
  expect([...removed].sort()).toEqual(['', 'a=safe'])
})

test('the bytes of a failed sync are lost even if the next sync succeeds', () => {
  const seen = outcomes(({ sim, disk }) => {
    const faults: unknown[] = []
    const file = disk.open('a')
    file.append(utf8('1'))
    disk.syncDirectory(() => {})
    sim.runUntil(10)
    disk.failNextSync()
    file.sync((fault) => faults.push(fault))
    sim.runUntil(20)
    file.append(utf8('2'))
    file.sync((fault) => faults.push(fault))
    sim.runUntil(30)
    expect(faults.map((fault) => fault !== undefined)).toEqual([true, false])
    expect(contents(disk)).toEqual(['a=12'])
  })
  expect([...seen]).toEqual(['a=\x002'])
})

test('settle rewrites the bytes of a failed sync', () => {
  const seen = outcomes(({ sim, disk }) => {
    const file = disk.open('a')
    file.append(utf8('1'))
    disk.failNextSync()
    file.sync(() => {})
    sim.runUntil(10)
    disk.kill()
    disk.attach(sim.spawn('next'))
    disk.settle('a', 0)
  })
  expect([...seen]).toEqual(['a=1'])
})

test('a hung disk completes its syncs when it resumes', () => {
  const { sim, disk } = setUp()
  const done: string[] = []
  const file = disk.open('a')
  disk.hangSyncs()
  file.sync(() => done.push('file'))
  sim.runUntil(100)
  expect(done).toEqual([])
  disk.resumeSyncs()
  sim.runUntil(200)
  expect(done).toEqual(['file'])
})

test('a killed process gets no sync callback', () => {
  const { sim, disk, process } = setUp()
  const done: string[] = []
  disk.open('a').sync(() => done.push('file'))
  process.end()
  disk.kill()
  sim.runUntil(100)
  expect(done).toEqual([])
})

/** Returns the distinct file contents that `outcome` produces over 300 seeds. */
function powerLossResults(
  outcome: PowerLossOutcome,
  synced: string,
  unsynced: string
): Set<string> {
  const seen = new Set<string>()
  for (let seed = 0; seed < 300; seed++) {
    const file = emptyFile()
    appendTo(file, utf8(synced))
    file.durable = file.length
    for (const record of unsynced.split('|')) appendTo(file, utf8(record))
    applyPowerLoss(file, seededRandom(`${outcome} ${seed}`), outcome)
    expect(file.durable).toBe(file.length)
    const text = utf8Text(contentOf(file)) ?? ''
    expect(text.startsWith(synced)).toBe(true)
    seen.add(text)
  }
  return seen
}

test.each(POWER_LOSS_OUTCOMES)('a power loss keeps the synced bytes: %s', (outcome) => {
  const sectors = 'x'.repeat(600)
  const seen = powerLossResults(outcome, 'safe', `${sectors}|last`)
  const whole = `safe${sectors}last`
  const all = [...seen]
  switch (outcome) {
    case 'keep':
      expect(all).toEqual([whole])
      break
    case 'lose':
      expect(all).toEqual(['safe'])
      break
    case 'lose-suffix':
      expect(all.every((text) => whole.startsWith(text))).toBe(true)
      expect(seen.size).toBeGreaterThan(100)
      break
    case 'zero-sectors':
      expect(all.some((text) => text.endsWith('last') && text.includes('\0'))).toBe(true)
      expect(all.every((text) => text.length === whole.length)).toBe(true)
      break
    case 'stale-sectors':
      expect(all.some((text) => text.indexOf('safe', 1) > 0)).toBe(true)
      break
    case 'zero-range':
      expect(all.every((text) => text.length >= whole.length)).toBe(true)
      expect(all.some((text) => text.length > whole.length && text.endsWith('\0'))).toBe(true)
      break
    case 'tear-last':
      expect(all.every((text) => text.startsWith(`safe${sectors}`))).toBe(true)
      expect(all.some((text) => /la..$/.test(text) && !text.endsWith('last'))).toBe(true)
      break
  }
})

test('a power loss does not change a fully synced file', () => {
  for (const outcome of POWER_LOSS_OUTCOMES) {
    const file = durableFile(utf8('safe'))
    applyPowerLoss(file, seededRandom(outcome), outcome)
    expect(contentOf(file)).toEqual(utf8('safe'))
  }
})

test('a crash during replace leaves the old or the new file', () => {
  const seen = outcomes(({ disk }) => {
    disk.replace('a', utf8('old'))
    disk.dieAfter(1, () => {})
    expect(() => disk.replace('a', utf8('new'))).toThrow(ProcessKilled)
  })
  expect([...seen].sort()).toEqual(['a=new', 'a=old'])
  const done = outcomes(({ disk }) => {
    disk.replace('a', utf8('old'))
    disk.replace('a', utf8('new'))
  })
  expect([...done]).toEqual(['a=new'])
})

test('a failed blocking sync guarantees nothing', () => {
  const seen = outcomes(({ disk, process }) => {
    disk.replace('a', utf8('old'))
    disk.failNextSync()
    expect(() => disk.replace('a', utf8('new'))).toThrow(DiskFault)
    expect(disk.failedProcess).toBe(process)
    expect(contents(disk)).toEqual(['a=new'])
  })
  expect([...seen].sort()).toEqual(['a=new', 'a=old'])
})

test('a blocking sync on a slow disk pauses the process', () => {
  const { sim, disk, process } = setUp()
  const done: number[] = []
  process.timers.after(10, () => {
    disk.syncDelayMs = 500
    disk.replace('a', utf8('1'))
    process.timers.soon(() => done.push(sim.now))
  })
  sim.runUntil(1_000)
  expect(done).toEqual([510])
})

test('an append to a full disk writes nothing and can be retried', () => {
  const { disk } = setUp()
  const file = disk.open('a')
  file.append(utf8('12345'))
  disk.bytesMax = 8
  expect(() => file.append(utf8('6789'))).toThrow(DiskFault)
  expect(disk.failedProcess).toBeUndefined()
  disk.bytesMax = 100
  file.append(utf8('6789'))
  expect(contents(disk)[0]).toBe('a=123456789')
})

test('restoring an image discards all later changes', () => {
  const fixture = setUp()
  const { sim, disk } = fixture
  synced(fixture, 'old')
  const image = disk.image()
  disk.open('a').append(utf8(' and new'))
  disk.open('b').append(utf8('more'))
  expect(() => disk.restore(image)).toThrow('in use')
  disk.kill()
  disk.restore(image)
  expect(contents(disk)).toEqual(['a=old'])
  disk.crash(seededRandom('after'))
  expect(contents(disk)).toEqual(['a=old'])
  disk.attach(sim.spawn('next'))
  disk.truncateAtRest('a', 1)
  expect(contents(disk)).toEqual(['a=o'])
})
