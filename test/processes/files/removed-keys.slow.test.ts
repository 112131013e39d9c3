import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { connect } from '../../../src/client/connect.ts'
import { runCommand } from '../../support/processes/command.ts'
import { type Credentials, fails, S3Node, s3Client } from './s3-node.ts'

// The record of a removed access key can come back, but it must grant nothing.

const node = new S3Node()
let [seeds, token] = ['', '']
let kept: Credentials

async function expectRemoved(key: Credentials): Promise<void> {
  expect(await node.keymesh(`get s3-keys/${key.accessKeyId}`)).toContain('encrypted')
  await fails(s3Client(node.endpoint, key).listBuckets(), 'InvalidAccessKeyId')
  expect(await node.keymesh('s3 list-keys')).not.toContain(key.accessKeyId)
  await s3Client(node.endpoint, kept).listBuckets()
}

beforeAll(async () => {
  seeds = `127.0.0.1:${await freePorts(1)}`
  await node.start('--client-listen', seeds)
  await node.keymesh('role add all --read= --write=')
  token = await node.keymesh('user add app --role all')
  kept = await node.addKey('--user app')
})
afterAll(() => node.sandbox[Symbol.asyncDispose]())

test('a restore brings back no key that was removed, alone or with its user', async () => {
  await node.keymesh('user add ann --role all')
  const keys = [await node.addKey('--user app'), await node.addKey('--user ann')] as const
  await node.keymesh(`backup --with-users ${node.path('backup')}`)
  await node.keymesh(`s3 remove-key ${keys[0].accessKeyId}`)
  await node.keymesh('user remove ann')
  await node.keymesh(`restore ${node.path('backup')}`)
  for (const key of keys) await expectRemoved(key)
})

test('a role can neither write a key back nor hide it from its removal', async () => {
  const key = await node.addKey('--user app')
  await using kv = await connect({ seeds, token, timeout: 30_000 })
  const name = `s3-keys/${key.accessKeyId}`
  const record = await kv.get(name)
  await kv.delete(name)
  await node.keymesh(`s3 remove-key ${key.accessKeyId}`, 1)
  await kv.put(name, record)
  await expectRemoved(key)
})

test('a user who is no admin still removes a key, and is told that it can return', async () => {
  const { accessKeyId } = await node.addKey('--user app')
  const environment = { ...node.environment, KEYMESH_SEED: seeds, KEYMESH_TOKEN: token }
  const { code, stderr } = await runCommand(['s3', 'remove-key', accessKeyId], { environment })
  expect({ code, stderr }).toEqual({ code: 1, stderr: expect.stringContaining('a restore can') })
  expect(await node.keymesh('s3 list-keys')).not.toContain(accessKeyId)
})
