import { expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { issueToken } from '../../../src/layers/tokens/index.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

test('an admin sets up an issuer with a rate, and approves a join', async () => {
  await using sandbox = new NodeSandbox()
  const clientAddress = `127.0.0.1:${await freePorts(1)}`
  const first = sandbox.start('first', [
    '--bootstrap',
    '--partitions',
    '2',
    '--client-listen',
    clientAddress
  ])
  const http = await first.ready(READY_MS_MAX)
  const seed = await first.listening()
  const environment = { KEYMESH_TIMEOUT: '30s', KEYMESH_SEED: seed }
  const keymesh = async (line: string): Promise<string> => {
    const { code, stdout, stderr } = await runCommand(line.split(' '), { environment })
    expect(code, stderr).toBe(0)
    return stdout.toString().trim()
  }
  const visit = async (issuerToken: string): Promise<number> => {
    const token = await issueToken(issuerToken, { subject: 'eve', read: ['shop/'] })
    const headers = { authorization: `Bearer ${token}` }
    return (await fetch(new URL('/v1/whoami', http), { headers })).status
  }
  expect(await keymesh('role add all --admin --rate 500')).toBe('role all: admin, rate 500/s')
  expect(await visit(await keymesh('user add shop --role all --issuer'))).toBe(200)
  expect(await visit(await keymesh('user token shop'))).toBe(200)
  expect(await keymesh('user list')).toMatch(/ISSUER\n.*yes/)
  const token = await keymesh('user token shop --no-issuer')
  expect(await visit(token)).toBe(401)

  await keymesh('auth enable')
  Object.assign(environment, { KEYMESH_SEED: clientAddress, KEYMESH_TOKEN: token })
  await keymesh('cluster set joining approved')
  expect(await keymesh('auth status')).toContain('may join only after')
  const second = sandbox.start('second', ['--seed', seed])
  const advice = () => /cluster admit \w{52}/.exec(second.log)?.[0]
  await expect.poll(advice, { timeout: READY_MS_MAX }).toBeDefined()
  await keymesh(advice() ?? '')
  await second.ready(READY_MS_MAX)
})
