import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import process from 'node:process'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { BIN, runCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

// On a terminal, commands that destroy data ask first. The `script` command provides the terminal.

const CTRL_D = '\x04'
const sandbox = new NodeSandbox()
const environment = { KEYMESH_SEED: '', KEYMESH_TIMEOUT: '30s' }

beforeAll(async () => {
  const { nodes } = await sandbox.cluster({ nodes: 2, partitions: 2 }).start()
  environment.KEYMESH_SEED = (await nodes[0]?.listening()) ?? ''
})
afterAll(() => sandbox[Symbol.asyncDispose]())

async function inScript(line: string): Promise<string> {
  const { code, stdout, stderr } = await runCommand(line.split(' '), { environment })
  expect({ line, code, stderr }).toMatchObject({ code: 0 })
  return String(stdout)
}

/** Returns the output and the exit code. Types `answer` at a question. */
async function onTerminal(line: string, answer = 'n'): Promise<string> {
  const child = spawn('script', ['-qec', `'${process.execPath}' '${BIN}' ${line}`, '/dev/null'], {
    env: { PATH: process.env.PATH, ...environment }
  })
  let text = ''
  child.stdout.on('data', (chunk: Buffer) => {
    text += chunk.toString().replaceAll('\r', '')
    if (text.endsWith('[y/N] ')) child.stdin.write(answer === CTRL_D ? answer : `${answer}\n`)
  })
  const [code] = await once(child, 'close')
  return `${text}exit ${code}`
}

const declined = (question: string): string => `${question} [y/N] n\nnothing was changed\nexit 1`

test('delete --prefix counts the keys and asks, but not in a script', async () => {
  for (const key of ['a/1', 'a/2', 'b/1', 'c/1']) await inScript(`put ${key} x`)
  expect(await onTerminal('delete --prefix a/')).toContain(
    declined('Delete 2 keys with the prefix "a/"?')
  )
  expect(await onTerminal('delete --prefix a/', CTRL_D)).toContain(
    '[y/N] \nnothing was changed\nexit 1'
  )
  expect(await onTerminal('delete --prefix a/', 'y')).toContain('y\ndeleted 2 keys\nexit 0')
  expect(await onTerminal('delete --prefix b/ --yes')).toContain('deleted 1 key\nexit 0')
  expect(await onTerminal('delete --prefix c/ | cat')).toContain('deleted 1 key\nexit 0')
})

test('a restore asks only if its range has keys', async () => {
  const file = join(sandbox.directory, 'backup')
  await inScript('put r/1 old')
  await inScript(`backup ${file}`)
  await inScript('put r/1 new')
  expect(await onTerminal(`restore ${file} --prefix r/`)).toMatch(
    /The cluster has 1 key with the prefix "r\/"\. .* n\nnothing was changed\nexit 1$/
  )
  expect(await inScript('get r/1')).toBe('new')
  expect(await onTerminal(`restore ${file} --prefix r/ --to-prefix s/`)).toContain('restored 1 key')
  expect(await inScript(`restore ${file}`)).toContain('restored 1 key')
})

test('a restore names all that it overwrites in one question', async () => {
  const file = join(sandbox.directory, 'backup-with-users')
  await inScript('role add reader --read u/')
  for (const name of ['ada', 'bob', 'eve']) await inScript(`user add ${name} --role reader`)
  await inScript('put u/1 old')
  await inScript(`backup ${file} --with-users`)
  await inScript('put u/2 new')
  expect(await onTerminal(`restore ${file}`)).toMatch(/has \d+ keys\. Any .*Z\. Continue\? /)
  await inScript('user token ada')
  await inScript('user remove eve')
  const question = await onTerminal(`restore ${file} --delete-others --with-users`)
  expect(question).toMatch(/has \d+ keys\. .* will delete 1 key not found in the backup\. /)
  expect(question).toMatch(/revoked since: ada, eve\. .*auth recover"\. Continue\? .*exit 1$/s)
  const onlyKeys = await onTerminal(`restore ${file}`, 'y')
  expect(onlyKeys).toMatch(/restored \d+ keys? as of .*exit 0$/s)
  expect(onlyKeys).not.toMatch(/These users|and the users/)
})

test('history 0 and replicas 1 ask if they delete something', async () => {
  expect(await onTerminal('cluster set history 0')).toMatch(/^history +0 .*exit 0$/ms)
  await inScript('cluster set history 1h')
  expect(await onTerminal('cluster set history 0')).toMatch(/history of up to 1h\..*exit 1$/s)
  expect(await onTerminal('cluster set replicas 1')).toContain(
    declined('The loss of one disk then loses data. Continue?')
  )
  expect(await inScript('cluster set')).toMatch(/^replicas +[23] .*^history +1h /ms)
  expect(await onTerminal('cluster set history 0', 'y')).toMatch(/^history +0 .*exit 0$/ms)
  expect(await inScript('cluster set replicas 1')).toMatch(/^replicas +1 /m)
})
