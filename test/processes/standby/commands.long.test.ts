import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { openLink } from '../../../bench/standby/link.ts'
import { CURSOR_KEY } from '../../../src/base/protocol/backup/standby.ts'
import { Command, catchUp, type Site, startSite } from './site.ts'

const TIMEOUT = { timeout: 300_000 }

const standby = (line: string, target: Site, source: Site, execArguments: readonly string[] = []) =>
  target.start(`standby ${line} --from ${source.seed} --timeout 30s`, { execArguments })

async function startPair() {
  const [east, west] = await Promise.all([startSite(), startSite()])
  await east.start('cluster set history 1h --timeout 30s').exits()
  await east.kv.put('a', 1)
  return { east, west }
}

test('a mistake is named, and a copier outlasts restarts and new nodes', TIMEOUT, async () => {
  const { east, west } = await startPair()
  expect(await standby('follow', east, west).exits(1)).toMatch(/--from is empty.*swapped/)
  const key = join(east.sandbox.directory, 'wrong.key')
  writeFileSync(key, 'ab'.repeat(32))
  const denied = standby(`follow --from-cluster-key-file ${key}`, west, east)
  expect(await denied.exits(3)).toContain('--from-token-file')
  const copier = standby('follow', west, east)
  await catchUp(copier, east, west)
  expect(await standby('verify', east, west).exits(1)).toMatch(/--from is a standby.*swapped/)
  expect(await standby('switch --yes', east, west).exits(1)).toContain('swapped')
  await Promise.all(
    [east, west].map(async ({ cluster, start }) => {
      await cluster.kill(0)
      await cluster.restart(0)
      await cluster.add()
      await cluster.nodes[1]?.ready(60_000)
      await start(`cluster drain ${cluster.ids[0]} --wait --timeout 120s`).exits()
    })
  )
  await catchUp(copier, east, west)
  expect(copier.output).not.toContain('comparing all keys')
  await standby('verify', west, east).exits()
})

test('an interrupted switch or promotion says so, and can be repeated', TIMEOUT, async () => {
  const { east, west } = await startPair()
  const speed = { roundTripMs: 300, mbitPerSecond: 1 }
  const copier = standby('follow', west, east)
  await catchUp(copier, east, west)
  await copier.stop('SIGINT')
  const isPromoting = async ({ kv }: Site) =>
    (await kv.get<{ phase: string }>(CURSOR_KEY))?.phase === 'promoting'

  const { execArgv } = await openLink(west.cluster, speed)
  const switching = standby('switch --yes', west, east, execArgv)
  await switching.until(() => isPromoting(west))
  await switching.stop('SIGINT')
  expect(await switching.exits(130)).toContain('the switch is unfinished')
  await standby('switch --yes', west, east).exits()
  await west.withRedis((redis) => redis.rpush('unsent', 'element'))

  const execArguments = (await openLink(east.cluster, speed)).execArgv
  const promoting = east.start('standby promote --yes --timeout 30s', { execArguments })
  await promoting.until(() => isPromoting(east))
  await promoting.stop('SIGINT')
  expect(await promoting.exits(130)).toContain('the promotion is unfinished')
  await east.start('standby promote --yes --timeout 30s').exits()

  // A list of changes cannot show the Redis value, so it comes back from the backup.
  const unsent = join(west.sandbox.directory, 'unsent.jsonl')
  const rejoined = standby(`follow --yes --unsent ${unsent}`, west, east)
  const list = () => west.withRedis((redis) => redis.lrange('unsent', 0, -1))
  await catchUp(rejoined, east, west)
  expect(await list()).toEqual([])
  await east.start(`restore ${unsent}.backup`).exits()
  await catchUp(rejoined, east, west)
  expect(await list()).toEqual(['element'])
})

test('a restarted copier leaves a promoted cluster writable', TIMEOUT, async () => {
  const { east, west } = await startPair()
  const followUntilPromoted = async (line: string) => {
    const copier = standby(line, west, east)
    await catchUp(copier, east, west)
    await west.start('standby promote --yes --timeout 30s').exits()
    await copier.exits()
  }
  await followUntilPromoted('follow')
  const unsent = join(west.sandbox.directory, 'unsent.jsonl')
  const rejoin = `follow --after-rehearsal --yes --unsent ${unsent}`
  await followUntilPromoted(rejoin)
  rmSync(unsent)
  const refusal = await standby(rejoin, west, east).exits(1)
  await west.kv.put('a', 2)
  const printed = /run "keymesh (.* --promotion 2)"/.exec(refusal)?.[1]
  await catchUp(new Command(`${printed}`, {}), east, west)
})

test('an undo asks before it reverts writes that were copied late', TIMEOUT, async () => {
  const { east, west } = await startPair()
  await west.start('cluster set history 1h --timeout 30s').exits()
  const copier = standby('follow', west, east)
  await catchUp(copier, east, west)
  await copier.stop('SIGINT')
  await east.kv.put('a', 2)
  const { time = 0 } = (await west.kv.get<{ time: number }>(CURSOR_KEY)) ?? {}
  const undo = `undo --prefix a --since ${new Date().toISOString()}`
  await catchUp(standby('follow', west, east), east, west)
  await west.start('standby promote --yes --timeout 30s').exits()
  expect(await west.start(undo).exits(2)).toContain(`wrote after ${new Date(time).toISOString()}`)
  expect(await west.kv.get('a')).toBe(2)
})

test('a chain of backups of a prefix is taken from a following standby', TIMEOUT, async () => {
  const { east, west } = await startPair()
  const [full, next] = ['full', 'next'].map((name) => join(west.sandbox.directory, name))
  const copier = standby('follow', west, east)
  await catchUp(copier, east, west)
  await west.start(`backup --prefix a ${full}`).exits()
  await east.kv.put('ab', 2)
  await catchUp(copier, east, west)
  await west.start(`backup --since ${full} ${next}`).exits()
  await Promise.all([east.kv.delete('a'), east.kv.delete('ab')])
  await east.start(`restore ${next}`).exits()
  expect([await east.kv.get('a'), await east.kv.get('ab')]).toEqual([1, 2])
})
