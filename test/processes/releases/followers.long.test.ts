import { join } from 'node:path'
import { expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import {
  type Build,
  CURRENT_BUILD,
  LATEST_RELEASE,
  releasedBuild
} from '../../support/processes/released.ts'
import { catchUp, type Site, startSite } from '../standby/site.ts'
import { withSampleData } from './sample-data.ts'

// A standby, a copy and an archive continue from the positions that another build has stored, while
// their clusters are updated and upgraded one after the other.

/** The current client, which checks the sites, does not connect to the nodes of earlier ones. */
const RELEASES = [LATEST_RELEASE]
const LONG = { timeout: 600_000 }

const update = ({ cluster }: Site) => cluster.update(0, CURRENT_BUILD.programUrl)
const upgrade = ({ start }: Site) => start('cluster upgrade --timeout 60s').exits()
const usersOf = ({ start }: Site) => start('user list').exits()

async function startSites(old: Build): Promise<[source: Site, target: Site]> {
  const options = { program: old.programUrl }
  const sites = await Promise.all([startSite(options), startSite(options)])
  await sites[0].cluster.run('cluster', 'set', 'history', '1h')
  return sites
}

test.for(RELEASES)('a standby of version %i continues', LONG, async (version, { skip }) => {
  const old = releasedBuild(version) ?? skip()
  const [source, standby] = await startSites(old)
  const follow = async ({ program }: Build): Promise<string> => {
    const copier = standby.start(`standby follow --from ${source.seed}`, { program })
    await catchUp(copier, source, standby)
    // The users are copied beside the keys, and may arrive later.
    await copier.until(async () => (await usersOf(standby)) === (await usersOf(source)))
    await copier.stop('SIGKILL')
    return copier.output
  }
  const token = await withSampleData(old, source.cluster.nodes[0], (data) => data.write())
  expect(await follow(old)).toContain('all keys')

  await update(standby)
  const write = ['put', 'refused', '1', '--seed', standby.seed, '--timeout', '5s']
  expect((await runCommand(write)).stderr).toContain('this cluster is a standby')
  await withSampleData(old, source.cluster.nodes[0], (data) => data.change())
  expect(await follow(CURRENT_BUILD)).not.toContain('all keys')
  await update(source)
  await upgrade(source)
  expect(await follow(old)).not.toContain('all keys')
  await upgrade(standby)
  expect(await follow(CURRENT_BUILD)).not.toContain('all keys')

  expect(await standby.start(`standby verify --from ${source.seed}`).exits()).toContain(': 0 diff')
  await standby.start('standby promote --yes').exits()
  await withSampleData(CURRENT_BUILD, standby.cluster.nodes[0], async (data) => {
    await data.check(token)
    await data.checkMediumValue()
  })
})

test.for(RELEASES)('a copy of version %i continues', LONG, async (version, { skip }) => {
  const old = releasedBuild(version) ?? skip()
  const [source, target] = await startSites(old)
  const line = `copy --once --json --prefix out/ --to ${target.seed} --to-prefix in/`
  const copyOneChange = async ({ program }: Build, value: number): Promise<void> => {
    await source.kv.put('out/changed', value)
    await source.start(line, { program }).exits()
    expect(await target.kv.getMany(['in/kept', 'in/changed'])).toEqual(['kept', value])
  }
  await source.kv.put('out/kept', 'kept')
  await copyOneChange(old, 0)
  // Only a comparison of all keys, which a copier without a cursor makes, would delete this key.
  await target.kv.put('in/own', 1)
  await Promise.all([update(source), update(target)])
  await copyOneChange(CURRENT_BUILD, 1)
  await Promise.all([upgrade(source), upgrade(target)])
  await copyOneChange(old, 2)
  expect(await target.kv.get('in/own')).toBe(1)
  // The current copier protects the copy, and then compares all keys once.
  await copyOneChange(CURRENT_BUILD, 3)
  expect(await target.kv.get('in/own')).toBeUndefined()
  expect(await source.start(line, { program: old.program }).exits(2)).toContain('read-only copy')
})

test.for(RELEASES)('an archive of version %i continues', LONG, async (version, { skip }) => {
  const old = releasedBuild(version) ?? skip()
  const [source, target] = await startSites(old)
  const archive = join(source.sandbox.directory, 'archive')
  const follow = async ({ program }: Build): Promise<void> => {
    const now = Date.now()
    const writer = source.start(`backup --follow --json --with-users ${archive}`, { program })
    const times = () => [...writer.output.matchAll(/"archived","time":"(.*?)"/g)]
    await writer.until(() => times().some(([, time = '']) => Date.parse(time) > now))
    await writer.stop('SIGKILL')
    expect(writer.output).not.toContain('gap')
  }
  const token = await withSampleData(old, source.cluster.nodes[0], (data) => data.write())
  await follow(old)
  await withSampleData(old, source.cluster.nodes[0], (data) => data.change())
  await update(source)
  await follow(CURRENT_BUILD)
  await upgrade(source)
  await source.kv.put('upgraded', 1)
  await follow(old)
  await source.kv.increment('increments')
  await follow(CURRENT_BUILD)

  await update(target)
  await target.start(`restore ${archive} --timeout 60s`).exits()
  expect(await target.kv.getMany(['upgraded', 'increments'])).toEqual([1, 1])
  await withSampleData(CURRENT_BUILD, target.cluster.nodes[0], (data) => data.check(token))
})
