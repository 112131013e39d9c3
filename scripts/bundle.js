// Bundles the library and the `keymesh` command: loading their modules one by one takes most of the
// time of an import or of a call such as `keymesh get`. Usage: node scripts/bundle.js DIST
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { isBuiltin } from 'node:module'
import { join, relative, resolve, sep } from 'node:path'
import { build } from 'esbuild'
import { buildForBrowsers } from './browser.js'
import { bundledPackages } from './bundled-packages.js'
import { bundleConsole } from './console.js'
import { embeddedFiles } from './embedded-files.js'
import { licenseNotices } from './licenses.js'
import { billOfMaterials } from './sbom.js'

const DIST = resolve(process.argv[2])
const SRC = resolve('src')
const manifest = JSON.parse(readFileSync('package.json', 'utf8'))
const { dependencies, optionalDependencies, exports } = manifest
const sourceOf = (file) => file?.replace(/^\.\/dist\/(?:browser\/)?(.*)\.js$/, 'src/$1.ts') ?? []
const entryPointsFor = (condition) =>
  Object.values(exports).flatMap((files) => sourceOf(files[condition]))
const PEERS = Object.keys(manifest.peerDependencies)
const THREAD = 'interfaces/redis/long-calls/thread-main'
/** Loaded by path, by bin/keymesh.js, as child processes or as threads. */
const SCRIPTS = [
  'cli/run-bundle',
  'cli/hang-up',
  'cli/keys/lock-watchdog',
  'cli/node/dev-member',
  THREAD
]

const COMMON = {
  bundle: true,
  platform: 'node',
  target: 'node26',
  // These packages stay in node_modules. All others are bundled, so that users run
  // the versions that were tested.
  external: [...Object.keys({ ...dependencies, ...optionalDependencies }), ...PEERS],
  // The `paths` of tsconfig.json are for types only.
  tsconfigRaw: { compilerOptions: { verbatimModuleSyntax: true } },
  outbase: SRC,
  outdir: DIST,
  metafile: true,
  logLevel: 'error'
}

const LIBRARY = {
  ...COMMON,
  format: 'esm',
  splitting: true,
  // The bundlers of many applications cannot parse it yet.
  supported: { using: false },
  chunkNames: 'chunks/[name]-[hash]',
  inject: ['scripts/real-timers.js']
}

/**
 * Gives each file the `import.meta.url` that it would have unbundled, so that relative paths still
 * work. Its bundle must be in a folder directly below DIST.
 */
const originalUrls = {
  name: 'original-urls',
  setup(plugin) {
    plugin.onLoad({ filter: /\.ts$/ }, ({ path }) => {
      const text = readFileSync(path, 'utf8')
      if (!text.includes('import.meta.url')) return undefined
      const file = relative(SRC, path).replaceAll(sep, '/')
      const url = `import.meta.url.replace(/[^/]+\\/[^/]+$/, ${JSON.stringify(file)})`
      return { contents: text.replaceAll('import.meta.url', url), loader: 'ts' }
    })
  }
}

/**
 * libp2p's peer store uses the locks of mortice within one thread. Even so, mortice listens for
 * other threads on a BroadcastChannel, which keeps a Deno process alive forever.
 */
const localLocks = {
  name: 'local-locks',
  setup(plugin) {
    plugin.onLoad({ filter: /mortice[\\/]dist[\\/]src[\\/]node\.js$/ }, () => ({
      contents: 'export default () => new EventTarget()'
    }))
  }
}

/** An ES module has no `require`, with which CommonJS packages load the modules of Node.js. */
const requiredBuiltins = {
  name: 'required-builtins',
  setup(plugin) {
    plugin.onResolve({ filter: /^[a-z]/ }, ({ kind, path }) =>
      kind === 'require-call' && isBuiltin(path) ? { path, namespace: 'builtin' } : undefined
    )
    plugin.onLoad({ filter: /./, namespace: 'builtin' }, ({ path }) => ({
      contents: `module.exports = process.getBuiltinModule(${JSON.stringify(path)})`
    }))
  }
}

/**
 * One build for all entry points puts each module into exactly one file, so they share the error
 * classes and all other state. What the sources import lazily gets files of its own.
 */
async function bundleLibrary() {
  const files = { consoleDirectory: join(DIST, 'console'), threadCode: await bundleThread() }
  return await build({
    ...LIBRARY,
    entryPoints: entryPointsFor('default'),
    sourcemap: true,
    sourcesContent: false,
    plugins: [embeddedFiles(files), localLocks, requiredBuiltins]
  })
}

async function bundleThread() {
  const { outputFiles } = await build({
    ...COMMON,
    entryPoints: [`src/${THREAD}.ts`],
    format: 'iife',
    banner: { js: '"use strict";' },
    minifyWhitespace: true,
    write: false
  })
  return outputFiles[0].text
}

/**
 * Every command reads the whole bundle, so the AWS SDK, which few need, has files of its own. This
 * plugin makes the command load those, and adds them to `entryPoints`.
 */
const separateAwsSdk = (entryPoints) => ({
  name: 'separate-aws-sdk',
  setup(plugin) {
    plugin.onResolve({ filter: /^@(aws-sdk|smithy)\// }, ({ path }) => {
      const name = path.slice(1).replaceAll('/', '-')
      entryPoints[name] = path
      return { path: `./aws/${name}.js`, external: true }
    })
  }
})

function bundleAwsSdk(entryPoints) {
  return build({
    ...COMMON,
    entryPoints,
    outdir: join(DIST, 'cli', 'aws'),
    format: 'esm',
    splitting: true,
    mainFields: ['module', 'main'],
    plugins: [requiredBuiltins]
  })
}

async function bundleCommand() {
  const awsModules = {}
  const result = await build({
    ...COMMON,
    entryPoints: ['src/cli/main.ts'],
    format: 'iife',
    globalName: 'command',
    // The bundle is a function expression for src/cli/run-bundle.ts, and cannot use `import`.
    banner: { js: '(function (require, bundleUrl) { "use strict";' },
    footer: { js: 'return command })' },
    define: { 'import.meta.url': 'bundleUrl' },
    supported: { 'dynamic-import': false },
    logOverride: { 'empty-import-meta': 'error' },
    plugins: [originalUrls, separateAwsSdk(awsModules)],
    write: false
  })
  // ASCII is read faster. esbuild leaves other characters in comments and regular expressions.
  const escaped = (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`
  const text = result.outputFiles[0].text.replace(/[\u0080-\uffff]/g, escaped)
  mkdirSync(join(DIST, 'cli'), { recursive: true })
  writeFileSync(join(DIST, 'cli', 'bundle.js'), text)
  const main = "export async function main() {\n  await import('./run-bundle.js')\n}\n"
  writeFileSync(join(DIST, 'cli', 'main.js'), main)
  return [result, await bundleAwsSdk(awsModules)]
}

function bundleScripts() {
  const entryPoints = SCRIPTS.map((name) => `src/${name}.ts`)
  return build({ ...COMMON, entryPoints, format: 'esm' })
}

const consoleResult = await bundleConsole(DIST)
const results = await Promise.all([
  bundleLibrary(),
  buildForBrowsers({
    ...LIBRARY,
    entryPoints: entryPointsFor('browser'),
    external: PEERS,
    outdir: join(DIST, 'browser')
  }),
  bundleCommand(),
  bundleScripts()
])
const packages = bundledPackages([consoleResult, ...results.flat()])
writeFileSync(join(DIST, 'licenses.txt'), licenseNotices(packages))
writeFileSync(join(DIST, 'sbom.cdx.json'), billOfMaterials(manifest, packages))
