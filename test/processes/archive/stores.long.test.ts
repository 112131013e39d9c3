import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { DirectoryStore } from '../../../src/cli/backup/archive/directory-store.ts'
import { openS3Store } from '../../../src/cli/backup/archive/s3-store.ts'
import { type ArchiveStore, openSource, type Produce } from '../../../src/layers/archive/store.ts'
import { mapConcurrently } from '../../../src/layers/files/window.ts'
import { useAwsEnvironment } from '../../support/aws-environment.ts'
import { toArray } from '../../support/files/workload.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import {
  BUCKET,
  errorXml,
  type Fault,
  S3_SERVERS,
  type S3Server,
  withFaults
} from './s3-servers.ts'

const sandbox = new NodeSandbox()
afterAll(() => sandbox[Symbol.asyncDispose]())

const PART_BYTES = 8 * 1024 * 1024
const MULTIPART_BYTES = 9_000_000

const contentOf =
  (bytes: Uint8Array): Produce =>
  async (write) => {
    for (let at = 0; at < bytes.length; at += 300_000) await write(bytes.subarray(at, at + 300_000))
  }

async function has(store: ArchiveStore, path: string, bytes: Buffer | undefined) {
  const stored = await (await openSource(store, path))?.read(0, Number.MAX_SAFE_INTEGER)
  return stored && bytes?.equals(stored)
}

function contract(open: () => Promise<ArchiveStore>): void {
  test.each([10, 2 * 1024 * 1024, MULTIPART_BYTES])(
    'one of two files of %i bytes is created',
    async (size) => {
      const [store, path] = [await open(), `race/${size}`]
      const files = [Buffer.alloc(size, 'first'), Buffer.alloc(size, 'another')]
      const created = await Promise.all(files.map((file) => store.create(path, contentOf(file))))
      expect(created.toSorted()).toEqual([false, true])
      expect(await has(store, path, files[created.indexOf(true)])).toBe(true)
      await store.delete(path)
      await store.delete(path)
      expect(await store.read(path, 0, 1)).toBeUndefined()
    }
  )

  test('an unfinished file leaves nothing', async () => {
    const store = await open()
    const creating = store.create('failed/file', async (write) => {
      await contentOf(Buffer.alloc(MULTIPART_BYTES))(write)
      throw new Error('the source is gone')
    })
    await expect(creating).rejects.toThrow('the source is gone')
    expect(await toArray(store.list('failed'))).toEqual([])
  })

  test('a listing has more than one page', async () => {
    const store = await open()
    const names = Array.from({ length: 1_020 }, (_, i) => String(1_000 + i))
    const create = (name: string) => store.create(`many/${name}`, contentOf(Buffer.from(name)))
    await toArray(mapConcurrently(names, 16, create))
    expect((await toArray(store.list('many'))).sort()).toEqual(names)
    expect((await toArray(store.list('many', '1004'))).sort()).toEqual(names.slice(5))
    expect(await toArray(store.list('man'))).toEqual([])
  })
}

describe('a directory', () =>
  contract(async () => new DirectoryStore(join(sandbox.directory, 'a/b'))))

describe.each(S3_SERVERS)('%s', (_, start) => {
  let server: S3Server
  beforeAll(async () => {
    server = await start(sandbox)
    return server.stop
  }, 2 * READY_MS_MAX)
  const open = (settings = {}, bucket = BUCKET) => {
    useAwsEnvironment({ ...server.environment, ...settings })
    return openS3Store(`s3://${bucket}/é a+b&(c)/`, undefined, PART_BYTES)
  }

  contract(open)

  test('requests are repeated after errors, and no upload stays', async () => {
    const faults: Record<string, Fault[]> = {
      PUT: [[503, errorXml('SlowDown')], 'lost', [409, errorXml('ConditionalRequestConflict')]],
      POST: [[502, '<html>'], undefined, [200, errorXml('InternalError')]],
      GET: ['cut', undefined, [500, ''], 'lost']
    }
    const store = await open(await withFaults(server, ({ method = '' }) => faults[method]?.shift()))
    const file = Buffer.alloc(MULTIPART_BYTES, 'content')
    expect(await store.create('faults/file', contentOf(file))).toBe(true)
    expect(await has(store, 'faults/file', file)).toBe(true)
    expect(Object.values(faults).flat()).toEqual([])
    expect((await server.sdk.listMultipartUploads({ Bucket: BUCKET })).Uploads ?? []).toEqual([])
  })

  test('a lasting error names its cause', async () => {
    const list = (opening: Promise<ArchiveStore>) =>
      expect(opening.then((store) => toArray(store.list('full')))).rejects
    const always = async (fault: Fault) =>
      open({ ...(await withFaults(server, () => fault)), AWS_MAX_ATTEMPTS: '2' })
    await list(open({ AWS_SECRET_ACCESS_KEY: 'wrong' })).toThrow('SignatureDoesNotMatch')
    await list(open({}, 'absent')).toThrow('NoSuchBucket')
    await list(always([503, ''])).toMatchObject({ code: 'unavailable' })
    await list(always([200, '<html/>'])).toThrow('the reply has no listing')
    await list(always([400, '<Error><Region>eu-west-1</Region></Error>'])).toThrow(
      'AWS_REGION=eu-west-1'
    )
  })

  test('a session token is sent and signed', async () => {
    const seen: unknown[] = []
    const proxy = await withFaults(server, ({ headers }) => {
      seen.push(headers['x-amz-security-token'], headers.authorization)
      return [404, errorXml('NoSuchKey')]
    })
    await (await open({ ...proxy, AWS_SESSION_TOKEN: 'token' })).read('full/none', 0, 1)
    expect(seen).toEqual(['token', expect.stringContaining(';x-amz-security-token')])
  })
})
