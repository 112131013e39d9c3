import { once } from 'node:events'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { runCommand, spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { RawClient } from '../redis/raw-client.ts'

const sandbox = new NodeSandbox()
const file = (name: string): string => join(sandbox.directory, name)
const numbers = Array.from({ length: 2_500 }, (_, i) => i).join(' ')
const VALUES = [
  `rpush list ${numbers}`,
  `zadd zset ${numbers} -inf low`,
  String.raw`hset hash name Ada "\xff" "\x00"`,
  'expire hash 9000',
  'sadd {tag}set a',
  'xadd stream 1-1 b 1 a 2',
  'xadd empty maxlen 0 1-1 a 1',
  'setrange long 1500000 end'
]
const READS = String.raw`llen list; lindex list -1; zscore zset low; hstrlen hash "\xff"`
const OTHER_READS =
  'persist hash; scard {tag}set; xlen stream; type empty; getrange long 1500000 -1'
const REPLIES = ':2500 $4 2499 $4 -inf :1 :1 :1 :1 +stream $3 end'

async function startStore(name: string, partitions: number) {
  const node = sandbox.start(name, ['--bootstrap', '--partitions', `${partitions}`, '--redis', '0'])
  await node.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '60s' }
  const url = new URL(await node.listening('redis'))
  return {
    environment,
    url,
    async keymesh(args: string[], code = 0): Promise<string> {
      const run = await runCommand(args, { environment })
      expect(run.code, run.stderr).toBe(code)
      return run.stderr
    },
    async redis(commands: string, replies: string): Promise<void> {
      using client = new RawClient(url)
      await client.send(commands).expect(replies)
    }
  }
}

beforeAll(async () => {
  const source = await startStore('source', 4)
  await source.keymesh(['redis', 'database', '1', '--spread'])
  using client = new RawClient(source.url)
  await client.send([...VALUES, 'select 1', 'set spread 1', 'quit'].join('; ')).closed
  await source.keymesh(['backup', file('all.backup')])
  for (const name of ['all.jsonl', 'all.csv']) await source.keymesh(['export', file(name)])
})
afterAll(() => sandbox[Symbol.asyncDispose]())

test.each([
  ['restore', 'all.backup'],
  ['import', 'all.jsonl'],
  ['import', 'all.csv']
])('%s %s brings back all Redis types, and keeps the other databases', async (command, name) => {
  const target = await startStore(`for-${name}`, 2)
  await target.keymesh(['redis', 'database', '2', '--spread'])
  await target.redis('rpush list old; select 2; set own 1', ':1 +OK +OK')
  await target.keymesh([command, file(name)])
  await target.redis(`${READS}; ${OTHER_READS}`, REPLIES)
  await target.redis('select 1; get spread; select 2; get own', '+OK $1 1 +OK $1 1')
  await target.keymesh([command, file(name), '--prefix', 'redis:1:', '--to-prefix', 'redis:3:'])
  await target.redis('select 3; get spread', '+OK $1 1')
})

test('a chain of backups keeps a flush and the expiry times of fields', async () => {
  const [source, target] = await Promise.all([startStore('flushed', 2), startStore('copy', 4)])
  const [full, increment] = [file('full.backup'), file('increment.backup')]
  await source.redis('mset old 1 {old} 1 both 1', '+OK')
  await source.keymesh(['backup', full])
  await source.redis('flushdb; set both 2; hset h a 1 b 2 c 3', '+OK +OK :3')
  await source.redis('hexpireat h 4000000000 fields 1 a', '*1 :1')
  await source.redis('hpexpire h 1 fields 1 b', '*1 :1')
  await source.keymesh(['backup', increment, '--since', full])
  await target.keymesh(['restore', full, increment])
  await target.redis('dbsize; exists old {old}; get both', ':2 :0 $1 2')
  await target.redis('hexpiretime h fields 3 a b c', '*3 :4000000000 :-2 :-1')
})

test('keys that Redis clients could not see are refused', async () => {
  const target = await startStore('unspread', 1)
  await target.redis('select 1; set own 1', '+OK +OK')
  expect(await target.keymesh(['restore', file('all.backup')], 1)).toContain(
    'database 1 is not spread'
  )
  await target.redis('dbsize; select 1; get own', ':0 +OK $1 1')
})

test('a restore that was killed can be run again', async () => {
  const target = await startStore('interrupted', 2)
  const restore = ['restore', file('all.backup'), '--delete-others', '--yes']
  await target.redis('set other 1', '+OK')
  const child = spawnCommand(restore, target)
  onTestFinished(() => void child.kill('SIGKILL'))
  child.stderr?.on('data', (chunk) => `${chunk}`.includes('restoring') && child.kill('SIGKILL'))
  await once(child, 'close')
  await target.keymesh(restore)
  await target.redis(`exists other; ${READS}; ${OTHER_READS}`, `:0 ${REPLIES}`)
})
