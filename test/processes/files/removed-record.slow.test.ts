import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { EMPTY_POLICY, POLICY_BYTES_MAX } from '../../../src/base/protocol/access/policy.ts'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { connect } from '../../../src/client/connect.ts'
import { AccessKeys } from '../../../src/interfaces/s3/access-keys.ts'
import { startNode } from '../../../src/node/start-node.ts'
import { runCommand } from '../../support/processes/command.ts'
import { temporaryDirectory } from '../../support/storage/layouts.ts'
import { fails, s3Client } from './s3-node.ts'

async function startWithKey() {
  const s3MasterKey = new Uint8Array(32).fill(1)
  const addresses = { listen: '127.0.0.1:0', http: '127.0.0.1:0', s3: '127.0.0.1:0' }
  const data = join(temporaryDirectory(), 'node')
  const node = await startNode({ data, ...addresses, s3MasterKey, bootstrap: true, partitions: 2 })
  onTestFinished(() => node.stop())
  await node.ready
  const seeds = String(node.urls.http).replace('http', 'ws')
  await using kv = await connect({ seeds })
  const owner = { user: null, prefix: 'files/' }
  const { id, secret } = await new AccessKeys(kv, () => []).add([s3MasterKey], owner)
  const s3 = s3Client(String(node.urls.s3), { accessKeyId: id, secretAccessKey: secret })
  await s3.listBuckets()
  return { node, id, s3 }
}

test('a node refuses an access key that the policy lists, although its record exists', async () => {
  const { node, id, s3 } = await startWithKey()
  await changePolicy(node.server, { type: 's3 remove-key', id }, 60_000)
  await expect.poll(() => node.server.access.policy.removedKeys).toEqual([id])
  await fails(s3.listBuckets(), 'InvalidAccessKeyId')
})

test('a key is revoked even if its removal cannot be recorded, but the exit code is 1', async () => {
  const { node, id, s3 } = await startWithKey()
  const length = Math.floor((POLICY_BYTES_MAX - 12) / 21)
  const removedKeys = Array.from({ length }, (_, i) => `KM${String(i).padStart(18, '0')}`)
  const policy = { ...EMPTY_POLICY, removedKeys }
  await changePolicy(node.server, { type: 'user import', policy }, 60_000)
  const { code, stderr } = await runCommand(['s3', 'remove-key', id, '--seed', node.p2p])
  expect({ code, stderr }).toEqual({ code: 1, stderr: expect.stringContaining('the maximum is') })
  await fails(s3.listBuckets(), 'InvalidAccessKeyId')
})
