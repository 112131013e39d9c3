// Runs the bundle of main.ts (see scripts/bundle.js) and caches its compiled code. Node's own
// compile cache saves much less time, because it omits lazily compiled functions.
// `getBuiltinModule` is used because `import` would also load each module's lazy exports.
const fs = process.getBuiltinModule('node:fs')
const { createRequire } = process.getBuiltinModule('node:module')
const { tmpdir } = process.getBuiltinModule('node:os')
const { join } = process.getBuiltinModule('node:path')
const { Script } = process.getBuiltinModule('node:vm')
const { crc32 } = process.getBuiltinModule('node:zlib')

const BUNDLE = join(import.meta.dirname, 'bundle.js')
/** The commands that scripts call often. Each runs different code, so each has its own cache. */
const CACHED_COMMANDS =
  /^(get|put|delete|scan|txn|lock|cluster|probe|status|import|export|backup|restore|queue|files)$/
const CHECKSUM_BYTES = 4
const OWNER_ONLY = 0o600

function cacheFile(): string | undefined {
  const command = process.argv[2] ?? ''
  if (process.env.NODE_DISABLE_COMPILE_CACHE || process.getuid === undefined) return undefined
  if (!CACHED_COMMANDS.test(command) || process.argv.includes('--help')) return undefined
  const installation = crc32(BUNDLE + process.execPath).toString(16)
  return join(tmpdir(), `keymesh-code-${process.getuid()}-${installation}-${command}`)
}

/**
 * V8 runs cached code without verifying it. So accept the file only if it is private to this user,
 * and its checksum matches both the compiled code and `source`.
 */
function readCache(file: string, source: Buffer): Buffer | undefined {
  const { O_NOFOLLOW, O_NONBLOCK } = fs.constants
  const descriptor = fs.openSync(file, O_NOFOLLOW | O_NONBLOCK)
  try {
    const { uid, mode, size } = fs.fstatSync(descriptor)
    const isPrivate = uid === process.getuid?.() && (mode & 0o777) === OWNER_ONLY
    if (!isPrivate || size < CHECKSUM_BYTES) return undefined
    const bytes = fs.readFileSync(descriptor)
    const code = bytes.subarray(0, -CHECKSUM_BYTES)
    return checksumOf(code, source).equals(bytes.subarray(code.length)) ? code : undefined
  } finally {
    fs.closeSync(descriptor)
  }
}

function writeCache(file: string, source: Buffer, code: Buffer): void {
  const partial = `${file}.${process.pid}`
  try {
    const bytes = Buffer.concat([code, checksumOf(code, source)])
    fs.writeFileSync(partial, bytes, { flag: 'wx', mode: OWNER_ONLY })
    fs.renameSync(partial, file)
  } finally {
    fs.rmSync(partial, { force: true })
  }
}

function checksumOf(code: Buffer, source: Buffer): Buffer {
  const checksum = Buffer.alloc(CHECKSUM_BYTES)
  checksum.writeUInt32BE(crc32(code, crc32(source)))
  return checksum
}

/** A cache that is missing or cannot be written only makes the command slower. */
function ignoringFileErrors<T>(run: () => T): T | undefined {
  try {
    return run()
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === undefined) throw error
    return undefined
  }
}

async function runBundle(): Promise<void> {
  const source = fs.readFileSync(BUNDLE)
  const file = cacheFile()
  const cachedData = file === undefined ? file : ignoringFileErrors(() => readCache(file, source))
  const script = new Script(source.toString('latin1'), { filename: BUNDLE, cachedData })
  if (file !== undefined && (cachedData === undefined || script.cachedDataRejected)) {
    process.once('exit', (exitCode) => {
      // An exit code above 1 may mean an early failure. Too little code would be compiled to cache
      // it.
      if (exitCode > 1) return
      ignoringFileErrors(() => writeCache(file, source, script.createCachedData()))
    })
  }
  await script
    .runInThisContext()(createRequire(BUNDLE), import.meta.url)
    .main()
}

await runBundle()
