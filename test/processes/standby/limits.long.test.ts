// Goal: the largest values are copied between nodes with 512 MiB by a copier with 256 MiB.
import { randomBytes } from 'node:crypto'
import process from 'node:process'
import { expect, test } from 'vitest'
import { memoryLauncher } from '../../../cluster/memory-launcher.ts'
import { rawOf } from '../../support/backup/stores-fixture.ts'
import { type Command, catchUp, type Site, startSite } from './site.ts'

const LIMITED = { launcher: memoryLauncher(512 * 1024 * 1024) }
const COPIER_MIB_MAX = 256
const TIMEOUT = { timeout: 600_000 }

async function startPair(partitions: number) {
  const [east, west] = await Promise.all([
    startSite({ ...LIMITED, partitions }),
    startSite({ ...LIMITED, partitions: 4 * partitions })
  ])
  await east.start('cluster set history 1h --timeout 60s').exits()
  const start = (name: string) => west.start(`standby ${name} --from ${east.seed} --timeout 20s`)
  const checkMemory = (phase: string, { peakMiB }: Command): void => {
    process.stdout.write(`${phase}: ${Math.round(peakMiB)} MiB\n`)
    expect.soft(peakMiB, phase).toBeLessThan(COPIER_MIB_MAX)
  }
  const copy = async (phase: string): Promise<void> => {
    const copier = start('follow')
    await catchUp(copier, east, west)
    await copier.stop('SIGINT')
    checkMemory(phase, copier)
  }
  const verify = async (): Promise<void> => {
    const command = start('verify')
    await command.exits()
    checkMemory('verify', command)
  }
  return { east, west, copy, verify }
}

async function writeLargeValues({ kv }: Site): Promise<void> {
  for (let i = 0; i < 320; i++) await rawOf(kv).put(`large/${i}`, randomBytes(1_000_000))
}

test('values of 1 MB in many partitions', TIMEOUT, async () => {
  const { east, copy, verify } = await startPair(64)
  await writeLargeValues(east)
  await copy('first copy')
  await writeLargeValues(east)
  await copy('catching up')
  await verify()
})

test('a Redis list of 100 MB, its new name, and FLUSHDB', TIMEOUT, async () => {
  const { east, west, copy, verify } = await startPair(4)
  await east.withRedis(async (redis) => {
    for (let i = 0; i < 100; i++) {
      await redis.rpush('list', ...Array.from({ length: 500 }, () => randomBytes(2_000)))
      await redis.mset(Array.from({ length: 400 }, (_, j) => [`key:${i}:${j}`, 'x']).flat())
    }
  })
  await copy('first copy')
  await east.withRedis((redis) => redis.rename('list', 'renamed'))
  await copy('RENAME')
  await verify()
  expect(await west.withRedis((redis) => redis.llen('renamed'))).toBe(50_000)
  await east.withRedis((redis) => redis.flushdb().then(() => redis.set('later', 1)))
  await copy('FLUSHDB')
  expect(await west.withRedis((redis) => redis.keys('*'))).toEqual(['later'])
})
