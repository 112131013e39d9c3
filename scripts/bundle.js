// Bundles the compiled `keymesh` command: loading its modules one by one takes most of the time of
// a call such as `keymesh get`. The library is not bundled. Usage: node scripts/bundle.js DIST
import { readFileSync, writeFileSync } from 'node:fs'
import { join, relative, resolve, sep } from 'node:path'
import { build } from 'esbuild'
import { licenseNotices } from './licenses.js'

const DIST = resolve(process.argv[2])
const CLI = join(DIST, 'cli')
/** Other dependencies stay in node_modules, where they can find their addons and data files. */
const BUNDLED =
  /^(libp2p|@noble|@libp2p|@chainsafe|@multiformats|commander|msgpackr|typebox|xxhash-wasm)/

const specifier = (from, file) => JSON.stringify(relative(from, file).replaceAll(sep, '/'))

/** Keeps `import.meta.url` pointing at the unbundled file, so that relative paths still work. */
const originalUrls = {
  name: 'original-urls',
  setup(plugin) {
    plugin.onLoad({ filter: /\.js$/ }, ({ path }) => {
      if (!path.startsWith(DIST + sep)) return undefined
      const url = `new URL(${specifier(CLI, path)}, bundleUrl).href`
      return { contents: readFileSync(path, 'utf8').replaceAll('import.meta.url', url) }
    })
  }
}

const { dependencies } = JSON.parse(readFileSync('package.json', 'utf8'))
const { metafile, outputFiles } = await build({
  entryPoints: [join(CLI, 'main.js')],
  bundle: true,
  format: 'iife',
  globalName: 'command',
  platform: 'node',
  target: 'node22',
  // The bundle is a function expression for src/cli/run-bundle.ts, and cannot use `import`.
  banner: { js: '(function (require, bundleUrl) { "use strict";' },
  footer: { js: 'return command })' },
  supported: { 'dynamic-import': false },
  logOverride: { 'empty-import-meta': 'error' },
  external: Object.keys(dependencies).filter((name) => !BUNDLED.test(name)),
  plugins: [originalUrls],
  metafile: true,
  write: false,
  logLevel: 'error'
})
// ASCII is read faster. esbuild leaves other characters in comments and regular expressions.
const escaped = (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`
writeFileSync(join(CLI, 'bundle.js'), outputFiles[0].text.replace(/[\u0080-\uffff]/g, escaped))
writeFileSync(join(CLI, 'bundle-licenses.txt'), licenseNotices(Object.keys(metafile.inputs)))
