import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { fixedPorts } from '../../../cluster/process-cluster.ts'
import { bytes, connect } from '../../../src/client/index.ts'
import { runCommand, spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

const POLL = { timeout: READY_MS_MAX }

/** Starts a cluster of one node with a user who has only `permissions`. */
async function startSite(sandbox: NodeSandbox, name: string, permissions: string) {
  const address = `127.0.0.1:${await freePorts(1)}`
  const options = { name, nodes: 1, partitions: 4, portsOf: await fixedPorts(1) }
  const cluster = await sandbox.cluster({ ...options, args: ['--client-listen', address] }).start()
  const run = async (line: string) =>
    (await cluster.run(...line.split(' '), '--timeout', '30s')).trim()
  await run('cluster set history 1h')
  await run('role add admin --admin --read= --write=')
  await run(`role add copier ${permissions}`)
  const token = await run('user add root --role admin')
  const tokenFile = join(sandbox.directory, `${name}.token`)
  writeFileSync(tokenFile, await run('user add copier --role copier'))
  await run('auth enable')
  const kv = await connect({ seeds: address, token, codec: bytes, timeout: READY_MS_MAX })
  return { cluster, address, tokenFile, kv, [Symbol.asyncDispose]: () => kv.close() }
}

test('a copier without admin rights starts offline, resumes after a kill, and ends', async () => {
  await using sandbox = new NodeSandbox()
  await using edge = await startSite(sandbox, 'edge', '--read out/')
  const permissions = '--read site/7/ --write site/7/ --read .copy/site/7/ --write .copy/site/7/'
  await using centre = await startSite(sandbox, 'centre', permissions)
  const source = ['--seed', edge.address, '--token-file', edge.tokenFile, '--prefix', 'out/']
  const target = ['--to', centre.address, '--to-token-file', centre.tokenFile]
  const args = (prefix: string) => ['copy', ...source, ...target, '--to-prefix', prefix]
  const write = (name: string, length: number, value: Uint8Array) =>
    edge.kv.batch(Array.from({ length }, (_, i) => ({ put: `out/${name}${i}`, value })))

  await centre.cluster.kill(0)
  await write('small', 1_000, new Uint8Array(10))
  const copier = spawnCommand(args('site/7/'))
  const exited = once(copier, 'close')
  onTestFinished(() => void copier.kill('SIGKILL'))
  const output: Buffer[] = []
  for (const stream of [copier.stdout, copier.stderr]) stream?.on('data', (it) => output.push(it))
  await expect.poll(() => output.join(''), POLL).toContain('waiting after an error in the target')
  await centre.cluster.restart(0)
  await expect.poll(() => output.join(''), POLL).toContain('copied 1000 changes; the target shows')
  copier.kill('SIGKILL')
  await exited

  await write('large', 8, new Uint8Array(1024 * 1024))
  await edge.kv.delete('out/small0')
  const rest = await runCommand([...args('site/7/'), '--once', '--json'])
  expect(rest).toMatchObject({ code: 0, stderr: '' })
  expect(rest.stdout.toString()).toContain('{"type":"following","changes":9,')
  expect(rest.stdout.toString()).not.toContain('incomplete')
  expect(await centre.kv.count({ prefix: 'site/7/' })).toBe(1_007)
  const stderr = expect.stringMatching(/in the target: .*\(forbidden\)/)
  expect(await runCommand(args('site/8/'))).toMatchObject({ code: 2, stderr })

  const overwrite = () => centre.kv.put('site/7/small1', Uint8Array.of(1))
  await expect(overwrite()).rejects.toMatchObject({ code: 'forbidden' })
  const end = (prefix: string) => runCommand(['copy', '--end', ...target, '--to-prefix', prefix])
  expect(await end('site/')).toMatchObject({ code: 2, stderr })
  expect(await end('site/7/')).toMatchObject({ code: 0 })
  expect(await end('site/7/')).toMatchObject({ code: 1 })
  await overwrite()
}, 240_000)
