import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { openStore } from '../../../src/cli/backup/archive/location.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { connect } from '../../../src/client/index.ts'
import { Archive } from '../../../src/layers/archive/archive.ts'
import { listArchive } from '../../../src/layers/archive/chain.ts'
import { planRestore, runRestore } from '../../../src/layers/archive/restore.ts'
import { beginStandby } from '../../../src/layers/sealed-cluster/begin.ts'
import { rawOf } from '../../support/backup/stores-fixture.ts'
import { differences, stateOf } from '../../support/history/folded-feed.ts'
import { checkTotal, HistoryLoad, LIVE } from '../../support/history/load.ts'
import { type RunOptions, runCommand, spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { BUCKET, errorXml, type Fault, S3_SERVERS, withFaults } from './s3-servers.ts'

const FAULTS: Readonly<Record<number, Fault>> = { 4: [503, errorXml('SlowDown')], 9: 'lost' }
const ONE_NODE = { nodes: 1, replicas: 1 }

function startWriter(location: string, options: RunOptions) {
  const flags = ['--follow', '--json', '--with-users', '--full-every', '15s', '--keep', '3']
  const child = spawnCommand(['backup', ...flags, location], options)
  const exited = once(child, 'exit')
  onTestFinished(() => void child.kill('SIGKILL'))
  let output = ''
  for (const stream of [child.stdout, child.stderr])
    stream?.on('data', (text) => {
      output += text
    })
  const reach = (time: number) => {
    const times = () => [...output.matchAll(/"archived","time":"(.*?)"/g)]
    const state = () => times().some(([, one = '']) => Date.parse(one) > time) || output
    return expect.poll(state, { timeout: READY_MS_MAX }).toBe(true)
  }
  return { reach, stop: async (signal: NodeJS.Signals) => child.kill(signal) && (await exited)[0] }
}

async function openLocation(sandbox: NodeSandbox, start?: (typeof S3_SERVERS)[number][1]) {
  if (start === undefined) return { location: join(sandbox.directory, 'archive'), aws: {} }
  const server = await start(sandbox)
  onTestFinished(async () => void (await server.stop()))
  let requests = 0
  return {
    location: `s3://${BUCKET}/prod`,
    aws: await withFaults(server, () => FAULTS[requests++ % 13])
  }
}

/** Returns a client of a new cluster, and the command for it. */
async function startCluster(partitions: number, aws: object) {
  const sandbox = new NodeSandbox()
  onTestFinished(() => sandbox[Symbol.asyncDispose]())
  const { seeds } = await sandbox.cluster({ ...ONE_NODE, partitions }).start()
  const kv = await connect({ seeds, timeout: READY_MS_MAX })
  onTestFinished(() => kv.close())
  const environment = { ...aws, KEYMESH_SEED: seeds.join(), KEYMESH_TIMEOUT: '60s' }
  const run = async (line: string, exitCode = 0): Promise<string> => {
    const { code, stdout, stderr } = await runCommand(line.split(' '), { environment })
    expect(code, stdout + stderr).toBe(exitCode)
    return code === 0 ? String(stdout) : stderr
  }
  return { kv, environment, run }
}

test.each([['a directory', undefined] as const, ...S3_SERVERS])(
  'two writers keep an archive in %s, from which a moment is restored',
  { timeout: 240_000 },
  async (_, start) => {
    const sandbox = new NodeSandbox()
    onTestFinished(() => sandbox[Symbol.asyncDispose]())
    const { location, aws } = await openLocation(sandbox, start)
    const [source, target] = await Promise.all([startCluster(4, aws), startCluster(8, aws)])
    expect(await source.run(`backup --follow ${location}`, 2)).toContain('history is off')
    await source.run('cluster set history 1h')
    await source.run('role add app --read app/')
    const large = randomBytes(1_000_000)
    for (let i = 0; i < 9; i++) await rawOf(source.kv).put(`large/${i}`, large)
    const load = new HistoryLoad(source.kv, {
      fileBytes: 9_000,
      pauseMs: 300,
      evaluate: () => Promise.resolve()
    })
    await load.prepare()
    const running = load.run()
    const [first, second] = [startWriter(location, source), startWriter(location, source)]
    await Promise.all([first.reach(0), source.run('user add ada --role app')])
    await first.stop('SIGKILL')
    await second.reach(Date.now() + 1_000)
    await load.runOnce()
    const at = new Date()
    await second.reach(at.getTime())
    load.stop()
    await running
    expect(await second.stop('SIGTERM')).toBe(0)

    expect(await source.run(`backup verify ${location}`)).toMatch(/^ok .*\nrestorable from .*\n$/)
    expect(await source.run(`restore ${location}`, 1)).toContain('only into an empty cluster')
    const report = await target.run(`restore ${location} --at ${at.toISOString()}`)
    expect(report).toContain(`with the users, as of ${at.toISOString()}\n`)
    await using snapshot = await rawOf(source.kv).namespace(LIVE).snapshot({ at })
    const state = await stateOf(rawOf(target.kv).namespace(LIVE).scan())
    expect(differences(state, await stateOf(snapshot.scan()), ({ text }) => text)).toEqual([])
    checkTotal(state)
    expect(large.equals((await rawOf(target.kv).get('large/8')) ?? Buffer.of())).toBe(true)
    expect(await target.run('user list')).toContain('ada')
    await target.run(`table check --prefix ${LIVE}tables/`)
    await target.kv.put('writable', true)
  }
)

test.each(['during', 'after'])(
  'a restore that stopped %s the promotion continues',
  async (when) => {
    await using sandbox = new NodeSandbox()
    const { location } = await openLocation(sandbox)
    const [source, target] = await Promise.all([startCluster(2, {}), startCluster(2, {})])
    await source.run('cluster set history 1h')
    await source.run('role add app --read app/')
    await source.kv.put('app/a', 1)
    const writer = startWriter(location, source)
    await writer.reach(0)
    const archive = new Archive(await openStore(location, new AbortController().signal))
    const plan = await planRestore(await listArchive(archive, expect.unreachable), undefined)
    const standby = await beginStandby(internalsOf(target.kv, 'the test'), plan.source)
    const backup = `backup --prefix app/ ${join(sandbox.directory, 'app.backup')}`
    expect(await target.run(backup, 3)).toContain('the standby is incomplete')
    if (when === 'after') await runRestore(plan, standby)
    else await standby.update({ phase: 'promoting', stamp: plan.stamp, pieces: 0 })
    const later = new Date()
    await source.kv.put('app/b', 2)
    await writer.reach(later.getTime())
    await writer.stop('SIGTERM')

    const flags = when === 'after' ? '--yes --with-users' : '--yes'
    const action = when === 'after' ? 'restore only its users' : 'finish its promotion'
    expect(await target.run(`restore ${location}`, 1)).toContain(`add ${flags} to ${action}`)
    const again = `restore ${location} ${flags}`
    expect(await target.run(`${again} --at ${later.toISOString()}`, 1)).toContain('omit --at')
    expect(await target.run(again)).toContain('finished the restore, with the users,')
    expect(await target.run('role list')).toContain('app/')
    expect(await target.kv.increment('app/b')).toMatchObject({ value: 1 })
  }
)
