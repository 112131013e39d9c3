// `npm run build`. npm also runs this after `npm ci`, before `npm pack` and for an installation
// from git. It is plain JavaScript, so that an old Node.js can print the version error.
import { execFileSync } from 'node:child_process'
import {
  cpSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const SOURCES = ['package-lock.json', 'tsconfig.json', 'tsconfig.build.json', 'src', 'scripts']
const BUILD_TOOLS = [
  'typescript',
  'esbuild',
  '@types/node',
  '@types/react',
  '@types/snappyjs',
  '@types/ws'
]
const INSTALL_FLAGS = ['--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund']
const NODE_MAJOR = 26
const COMPILER = join('node_modules', 'typescript', 'bin', 'tsc')
/** Replaces `dist` only when it is complete, so that an interrupted build keeps the old one. */
const STAGING = '.dist'

/** Arguments go to the compiler. */
function compile(directory) {
  const flags = ['-p', 'tsconfig.build.json', '--outDir', STAGING, ...process.argv.slice(2)]
  run(process.execPath, [COMPILER, ...flags], directory)
  for (const script of ['declarations.js', 'bundle.js']) {
    run(process.execPath, [join('scripts', script), STAGING], directory)
  }
}

/** The tools, and the packages that the sources import. */
function neededToBuild(devDependencies) {
  const sources = readdirSync('src', { recursive: true })
    .filter((file) => /\.(tsx?|css)$/.test(file))
    .map((file) => readFileSync(join('src', file), 'utf8'))
    .join('\n')
  const isImported = (name) => new RegExp(`(from |import\\(|url\\()["']${name}["'/]`).test(sources)
  const needed = ([name]) => BUILD_TOOLS.includes(name) || isImported(name)
  return Object.fromEntries(Object.entries(devDependencies).filter(needed))
}

/** Used when the compiler is not installed, as after `npm ci --omit=dev`. */
function buildInTempDirectory() {
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-build-'))
  try {
    for (const name of SOURCES) cpSync(name, join(directory, name), { recursive: true })
    const manifest = JSON.parse(readFileSync('package.json', 'utf8'))
    manifest.devDependencies = neededToBuild(manifest.devDependencies)
    writeFileSync(join(directory, 'package.json'), JSON.stringify(manifest))
    npm(['install', '--include=dev', ...INSTALL_FLAGS], directory)
    compile(directory)
    cpSync(join(directory, STAGING), STAGING, { recursive: true })
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

function npm(args, cwd) {
  const cli = process.env.npm_execpath ?? ''
  if (/npm-cli\.c?js$/.test(cli)) run(process.execPath, [cli, ...args], cwd)
  // Another package manager is running this script.
  else run('npm', args, cwd, process.platform === 'win32')
}

function run(program, args, cwd, shell = false) {
  const env = { ...process.env }
  // Drop the flags of the calling npm: even `npm pack --dry-run` needs a real installation.
  for (const name of ['dry_run', 'global', 'package_lock_only']) delete env[`npm_config_${name}`]
  // Redirect to standard error, because scripts parse the standard output of `npm pack`.
  execFileSync(program, args, { cwd, env, shell, stdio: ['ignore', 2, 2] })
}

if (Number.parseInt(process.versions.node, 10) < NODE_MAJOR) {
  console.error(`KeyMesh needs Node.js ${NODE_MAJOR} or newer; this is ${process.versions.node}`)
  process.exit(1)
}
rmSync(STAGING, { recursive: true, force: true })
if (existsSync(COMPILER)) compile('.')
else buildInTempDirectory()
rmSync('dist', { recursive: true, force: true })
renameSync(STAGING, 'dist')
