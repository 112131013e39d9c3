// The build for browsers and edge runtimes. It has one file per module, because a bundler can drop
// an unused file as a whole, but must keep each top-level call in a file that it uses.
import { readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, relative, resolve, sep } from 'node:path'
import { build } from 'esbuild'

/** The files of src/client/browser that replace modules that are unfit for browsers. */
const SUBSTITUTES = [
  [/\/connectors\/libp2p\.ts$/, 'libp2p.ts'],
  [/\/byte-string\.ts$/, 'byte-string.ts'],
  [/^msgpackr\/pack$/, 'msgpack-writer.ts'],
  [/\/tracing\.ts$/, 'tracing.ts'],
  [/\/(joined-calls|large-buffers)\.ts$/, 'omissions.ts'],
  [/\/settings\/table\.ts$/, 'omissions.ts'],
  [
    /\/(callback-context|internal-calls|internal-operations|snapshot|view-health)\.ts$/,
    'omissions.ts'
  ]
]
/** All other modules affect only their own exports. */
const MANIFEST = { type: 'module', sideEffects: ['./base/platform/async-dispose.js'] }

/** The source file that an import means, or undefined for a package. */
function sourceOf({ path, resolveDir }) {
  const substitute = SUBSTITUTES.find(([pattern]) => pattern.test(path))?.[1]
  if (substitute !== undefined) return resolve('src/client/browser', substitute)
  return path.endsWith('.ts') ? resolve(resolveDir, path) : undefined
}

const browserModules = (resolveSource) => ({
  name: 'browser-modules',
  setup(plugin) {
    plugin.onResolve({ filter: /./ }, (request) => {
      const source = request.kind === 'entry-point' ? undefined : sourceOf(request)
      return source && resolveSource(source, request.importer)
    })
    // Edge runtimes, and pages with a content security policy, may not compile WebAssembly.
    plugin.onLoad({ filter: /xxhash-wasm\.js$/ }, () => ({
      contents: 'export default async () => undefined'
    }))
  }
})

const LAYOUT_IMPORT = /import \{([^}]*)\} from '[./\w]*\/layout\/\w+\.ts'/g

/**
 * Marks the calls that declare layouts as pure, so that a page has only the layouts that it uses.
 * `@__NO_SIDE_EFFECTS__` would not do: esbuild applies it only within one file.
 */
const pureLayouts = {
  name: 'pure-layouts',
  setup(plugin) {
    plugin.onLoad({ filter: /\.ts$/ }, ({ path }) => {
      const source = readFileSync(path, 'utf8')
      const names = [...source.matchAll(LAYOUT_IMPORT)].flatMap(([, list]) => list.match(/\w+/g))
      if (names.length === 0) return undefined
      const call = new RegExp(`(?<=[(:,=>]\\s*)\\b(?:${names.join('|')})(?=[(<])`, 'g')
      return { contents: source.replace(call, '/* @__PURE__ */ $&'), loader: 'ts' }
    })
  }
}

function asSeparateFile(source, importer) {
  const path = relative(dirname(importer), source).replaceAll(sep, '/').replace(/\.ts$/, '.js')
  return { path: path.startsWith('.') ? path : `./${path}`, external: true }
}

/** Any import of a Node.js module fails the build. */
export async function buildForBrowsers(library) {
  const options = { ...library, platform: 'browser', target: 'es2023' }
  const plugins = [browserModules((path) => ({ path }))]
  const { metafile } = await build({ ...options, plugins, write: false })
  const result = await build({
    ...options,
    entryPoints: Object.keys(metafile.inputs).filter((file) => file.startsWith('src/')),
    plugins: [browserModules(asSeparateFile), pureLayouts]
  })
  for (const file of Object.keys(result.metafile.outputs)) {
    if (readFileSync(file, 'utf8').includes('.getOrInsert'))
      throw new Error(`${file} uses Map's getOrInsert methods, which many browsers lack`)
  }
  writeFileSync(join(options.outdir, 'package.json'), JSON.stringify(MANIFEST))
  return result
}
