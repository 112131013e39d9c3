import { join } from 'node:path'
import { expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

test('the backup that an upgrade advises includes the users', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  await node.ready(READY_MS_MAX)
  const connection = ['--seed', await node.listening(), '--timeout', '30s']

  const { stderr } = await runCommand(['cluster', 'upgrade', ...connection])
  const advice = /"keymesh (backup.*) FILE"/.exec(stderr)?.[1] ?? ''
  const file = join(sandbox.directory, 'before.backup')
  const backup = await runCommand([...advice.split(' '), file, ...connection])
  expect([backup.code, backup.stdout.toString()]).toEqual([0, expect.stringMatching(/with users/)])
})
