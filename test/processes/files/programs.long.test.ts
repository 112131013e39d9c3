import { execFile } from 'node:child_process'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import process from 'node:process'
import { promisify } from 'node:util'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { contentOf } from '../../support/files/workload.ts'
import { AWS_ISOLATION, S3Node } from './s3-node.ts'

// Runs Debian's rclone and restic against a node.

const node = new S3Node()
let env: NodeJS.ProcessEnv

beforeAll(async () => {
  await node.start()
  const { accessKeyId, secretAccessKey } = await node.addKey()
  env = {
    ...AWS_ISOLATION,
    PATH: process.env.PATH,
    HOME: node.sandbox.directory,
    AWS_ACCESS_KEY_ID: accessKeyId,
    AWS_SECRET_ACCESS_KEY: secretAccessKey,
    RCLONE_CONFIG_MESH_TYPE: 's3',
    RCLONE_S3_PROVIDER: 'Other',
    RCLONE_S3_ENDPOINT: node.endpoint,
    RCLONE_S3_REGION: 'us-east-1',
    RCLONE_S3_ACCESS_KEY_ID: accessKeyId,
    RCLONE_S3_SECRET_ACCESS_KEY: secretAccessKey,
    RCLONE_S3_UPLOAD_CUTOFF: '5M',
    RCLONE_S3_COPY_CUTOFF: '5M',
    RCLONE_S3_LIST_CHUNK: '7',
    RCLONE_RETRIES: '1',
    RESTIC_REPOSITORY: `s3:${node.endpoint}/restic`,
    RESTIC_PASSWORD: 'test'
  }
})
afterAll(() => node.sandbox[Symbol.asyncDispose]())

async function run(line: string): Promise<string> {
  const [program = '', ...args] = line.split(' ')
  const options = { env, cwd: node.sandbox.directory }
  const { stdout, stderr } = await promisify(execFile)(program, args, options)
  return stdout + stderr
}

/** Creates 25 files. */
function createTree(root: string): void {
  mkdirSync(node.path(`${root}/ü +&%/{deep}`), { recursive: true })
  const write = (name: string, size: number): void =>
    writeFileSync(node.path(`${root}/${name}`), contentOf(name, size))
  write('large', 11_000_000)
  for (let i = 0; i < 8; i++) {
    for (const folder of ['', 'ü +&%/', 'ü +&%/{deep}/']) write(`${folder}(${i})=.bin`, 6 ** i - 1)
  }
}

test('rclone copies, checks, moves and purges a tree', async () => {
  createTree('tree')
  await run('rclone copy tree mesh:rclone/a')
  expect(await run('rclone check tree mesh:rclone/a')).toContain('25 matching files')
  await run('rclone move mesh:rclone/a mesh:rclone/b')
  const v2 = '--s3-list-version 2 --s3-list-url-encode true --fast-list'
  expect(await run(`rclone check --download ${v2} tree mesh:rclone/b`)).toContain('25 matching')
  rmSync(node.path('tree/large'))
  await run('rclone sync tree mesh:rclone/b')
  await run('rclone copy mesh:rclone/b back')
  await run('diff -r tree back')
  await run('rclone cleanup mesh:rclone')
  expect(await run('rclone purge mesh:rclone')).not.toContain('ERROR')
  expect(await run('rclone lsf --quiet mesh:')).not.toContain('rclone')
})

test('restic backs up, prunes, checks all data and restores', async () => {
  const restic = (line: string) => run(`restic --no-cache -o s3.region=us-east-1 ${line}`)
  createTree('home')
  await restic('init')
  await restic('backup home')
  writeFileSync(node.path('home/large'), contentOf('changed', 3_000_000))
  await restic('backup home')
  await restic('forget --keep-last 1 --prune')
  await node.keymesh('files collect --immediate')
  expect(await restic('check --read-data')).toContain('no errors were found')
  await restic('restore latest --target restored')
  await run('diff -r home restored/home')
})
