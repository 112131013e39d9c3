import { cpSync, existsSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { expect, test } from 'vitest'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { Consumer } from '../consumer.ts'
import { bundle } from './runtime-bundle.ts'

const APPLICATION = `
import { Redis } from 'ioredis'
import { createNode } from 'keymesh/node'
const addresses = { listen: '127.0.0.1:0', http: '127.0.0.1:0', redis: '127.0.0.1:0' }
createNode({ data: process.argv[2], bootstrap: true, ...addresses }).then(async (node) => {
  await node.ready
  const redis = new Redis(node.redis.href)
  const script = 'local n = 0 for i = 1, 300000 do n = n + #tostring(i) end return n'
  console.log(await redis.eval(script, 1, 'key'))
  const font = await fetch(new URL('/ui/inter.woff2', node.http))
  console.log(Buffer.from(await font.arrayBuffer()).toString('hex'))
  redis.disconnect()
  await node.stop()
})`

test('a node in a single file runs long scripts and serves the console', async () => {
  using consumer = await new Consumer().install({ allPackages: true })
  const options = { platform: 'node', format: 'cjs', minify: true } as const
  const code = await bundle(consumer, APPLICATION, { ...options, external: ['classic-level'] })
  writeFileSync(join(consumer.directory, 'app.cjs'), code)
  rmSync(consumer.installed, { recursive: true })
  const output = await consumer.run('app.cjs', [join(consumer.directory, 'data')])
  expect(output).toBe(`1688895\n${readFileSync('dist/console/inter.woff2', 'hex')}\n`)
})

const CLIENT_AND_NODE = `
import { connect } from 'keymesh'
import { createNode } from 'keymesh/node'
const [seeds, data] = process.argv.slice(2)
const kv = await connect({ seeds })
console.log(await kv.has('key'))
await kv.close()
await createNode({ data, listen: '127.0.0.1:0', http: 'off' }).catch((error) => console.log(error))`

test('without LevelDB or its binary, the client works and a node names the cause', async () => {
  using consumer = await new Consumer().install()
  await using sandbox = new NodeSandbox()
  const { seeds } = await sandbox.cluster({ nodes: 1, partitions: 1 }).start()
  const data = join(sandbox.directory, 'unused')
  writeFileSync(join(consumer.directory, 'app.js'), CLIENT_AND_NODE)
  const expectRefusal = async (reason: string): Promise<void> => {
    const message = `a node needs LevelDB.*${reason}`
    const output = await consumer.run('app.js', [seeds[0] ?? '', data])
    expect(output).toMatch(new RegExp(`^false\nStoreUnsupported: ${message}`))
    const args = ['start', '--data', data, '--listen', '127.0.0.1:0', '--http', 'off']
    const started = consumer.run('node_modules/keymesh/bin/keymesh.js', args)
    await expect(started).rejects.toMatchObject({
      code: 2,
      stderr: expect.stringMatching(message)
    })
    expect(existsSync(data)).toBe(false)
  }
  const level = join(consumer.directory, 'node_modules', 'classic-level')
  rmSync(level)
  await expectRefusal('Cannot find')
  const filter = (path: string): boolean => !/classic-level.(prebuilds|build|deps)/.test(path)
  cpSync('node_modules/classic-level', level, { recursive: true, filter })
  symlinkSync(resolve('node_modules'), join(level, 'node_modules'))
  await expectRefusal('No native build')
})
