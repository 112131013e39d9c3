// `npm run archive`: builds keymesh-VERSION-linux-ARCH.tar.gz and its checksum, for the processor
// of this machine, with the Node.js that runs this script. An argument names another directory for
// the two files.
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  cpSync,
  existsSync,
  globSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join, relative, resolve } from 'node:path'

const PLATFORM = `linux-${process.arch}`
/** Where Debian, Fedora and Arch Linux keep the licence of GCC's libatomic. */
const LIBATOMIC_LICENSES = [
  '/usr/share/doc/libatomic1/copyright',
  '/usr/share/common-licenses/GPL-3',
  '/usr/share/licenses/{libatomic,libgcc,gcc-libs}/*'
]
/** Resolves links, so that a running node keeps the files of its release when the link changes. */
const launcher = (libatomic) => `#!/bin/sh
bin=$(dirname "$(readlink -f "$0")")
[ -e ${libatomic} ] || export LD_LIBRARY_PATH="\${LD_LIBRARY_PATH:+$LD_LIBRARY_PATH:}$bin/../libexec/lib"
exec "$bin/../libexec/node" "$bin/keymesh.js" "$@"
`
/** Equal sources give equal archives. */
const TAR_FLAGS = [
  '--sort=name',
  '--mtime=2000-01-01Z',
  '--owner=0',
  '--group=0',
  '--numeric-owner'
]

const readJson = (file) => JSON.parse(readFileSync(file, 'utf8'))

const npm = (...args) => execFileSync('npm', args, { encoding: 'utf8' })

function packageFiles() {
  // npm 11 prints an array, and npm 12 an object.
  const packed = JSON.parse(npm('pack', '--dry-run', '--json', '--ignore-scripts'))
  const [{ files }] = Object.values(packed)
  return files.map(({ path }) => path)
}

function dependencies() {
  const [root, ...paths] = npm('ls', '--omit=dev', '--all', '--parseable').trim().split('\n')
  return paths.map((path) => relative(root, path))
}

/** Leaves out the addons for other systems, and the sources of LevelDB except for the licences. */
function isShipped(path) {
  const [name, folder, child] = relative('node_modules', path).split('/')
  if (name !== 'classic-level' || child === undefined) return true
  if (folder === 'prebuilds') return child === PLATFORM
  return (
    folder !== 'deps' || statSync(path).isDirectory() || /^(LICENSE|COPYING)/.test(basename(path))
  )
}

/** Node.js needs libatomic, which a plain Debian lacks. Returns its path on this machine. */
function copyLibatomic(directory) {
  const libraries = execFileSync('ldd', [process.execPath], { encoding: 'utf8' })
  const library = /libatomic\.so\.1 => (\/\S+)/.exec(libraries)?.[1]
  const licenses = globSync(LIBATOMIC_LICENSES)
  if (library === undefined || licenses.length === 0)
    throw new Error('the archive needs libatomic and its licence. On Debian, install libatomic1')
  for (const file of [library, ...licenses])
    cpSync(file, join(directory, basename(file)), { dereference: true })
  return library
}

/** The builds of distributions link to libraries, such as OpenSSL, that a plain machine lacks. */
const needsSharedLibraries = Object.entries(process.config.variables).some(
  ([name, value]) => name.startsWith('node_shared') && value === true
)

function copyNode(directory) {
  cpSync(process.execPath, join(directory, 'node'))
  const license = resolve(process.execPath, '..', '..', 'LICENSE')
  if (existsSync(license)) return cpSync(license, join(directory, 'LICENSE'))
  const url = `https://github.com/nodejs/node/blob/${process.version}/LICENSE`
  writeFileSync(join(directory, 'LICENSE'), `The licence of Node.js is at ${url}\n`)
  console.error(`${license} is missing, so the archive only links to the licence of Node.js`)
}

function assemble(root) {
  for (const path of [...packageFiles(), ...dependencies()])
    cpSync(path, join(root, path), { recursive: true, filter: isShipped })
  copyNode(join(root, 'libexec'))
  const libatomic = copyLibatomic(join(root, 'libexec', 'lib'))
  writeFileSync(join(root, 'bin', 'keymesh'), launcher(libatomic), { mode: 0o755 })
}

if (process.platform !== 'linux') {
  console.error(`the archive is built on Linux, and this is ${process.platform}`)
  process.exit(1)
}
if (needsSharedLibraries) {
  console.error(
    `${process.execPath} needs shared libraries; build the archive with Node.js from nodejs.org`
  )
  process.exit(1)
}
const name = `keymesh-${readJson('package.json').version}-${PLATFORM}`
const archive = resolve(process.argv[2] ?? '.', `${name}.tar.gz`)
const staging = mkdtempSync(join(tmpdir(), 'keymesh-archive-'))
try {
  assemble(join(staging, name))
  const args = [...TAR_FLAGS, '--mode=u=rwX,go=rX', '-czf', archive, '-C', staging, name]
  execFileSync('tar', args, { stdio: 'inherit' })
} finally {
  rmSync(staging, { recursive: true, force: true })
}
const checksum = createHash('sha256').update(readFileSync(archive)).digest('hex')
writeFileSync(`${archive}.sha256`, `${checksum}  ${basename(archive)}\n`)
console.log(archive)
