import { cpSync, readdirSync, rmSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type * as NodeModule from '../../../src/node/index.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

const ROOT = join(import.meta.dirname, '../../..')

test('an embedded node that cannot load the Redis commands reports a fatal error', async () => {
  await using sandbox = new NodeSandbox()
  const pathOf = (name: string): string => join(sandbox.directory, name)
  for (const name of ['package.json', 'dist/node', 'dist/chunks'])
    cpSync(join(ROOT, name), pathOf(name), { recursive: true })
  symlinkSync(join(ROOT, 'node_modules'), pathOf('node_modules'))
  for (const name of readdirSync(pathOf('dist/chunks')))
    if (name.startsWith('threads-')) rmSync(pathOf(`dist/chunks/${name}`))
  const { createNode }: typeof NodeModule = await import(pathOf('dist/node/index.js'))
  const faults: string[] = []
  await createNode({
    data: pathOf('data'),
    listen: '127.0.0.1:0',
    http: 0,
    redis: 0,
    bootstrap: true,
    partitions: 1,
    onFatal: ({ message }, exitCode) => faults.push(`${exitCode} ${message}`)
  })
  await expect.poll(() => faults).toEqual([expect.stringMatching(/^1 cannot load the Redis/)])
})
