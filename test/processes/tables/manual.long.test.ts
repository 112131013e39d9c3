import { execFile } from 'node:child_process'
import process from 'node:process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { type Example, parseExamples, readManual } from '../../docs/examples.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { substitute, Terminal } from '../docs/terminal.ts'

const examples = readManual()
  .filter(({ path }) => path === 'docs/tables.md')
  .flatMap(parseExamples)

test('the examples of the manual work with a role on the prefix alone', async () => {
  await using sandbox = new NodeSandbox()
  const address = `127.0.0.1:${(await freePorts(1))[0]}`
  const node = sandbox.start('node', [
    '--bootstrap',
    '--partitions',
    '4',
    '--client-listen',
    address
  ])
  await node.ready(READY_MS_MAX)
  await using admin = new Terminal(
    {},
    { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '30s' }
  )
  await admin.run('keymesh role add app --read tables/ --write tables/')
  await admin.run('keymesh user add app --role app')
  const token = /km1_[\w-]+/.exec(admin.output)?.[0] ?? ''

  const { code, output } = examples[0] as Example
  const program = substitute(code, {
    "'127.0.0.1:7101'": `'${address}', token: '${token}', timeout: 30_000`
  })
  const args = ['--input-type=module', '--eval', program]
  expect((await promisify(execFile)(process.execPath, args, { env: {} })).stdout).toBe(output)

  await using user = new Terminal(
    {},
    { KEYMESH_SEED: address, KEYMESH_TOKEN: token, KEYMESH_TIMEOUT: '30s' }
  )
  await user.runExample(examples.find(({ info }) => info.endsWith('long=tables')) as Example)
  await user.run('! keymesh table list --prefix other/', /forbidden/)
})
