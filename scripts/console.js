import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { build } from 'esbuild'
import { bundledPackages } from './bundled-packages.js'
import { licenseNotices } from './licenses.js'

/** Bundles the web console into `dist`/console. */
export async function bundleConsole(dist) {
  const outdir = join(dist, 'console')
  const result = await build({
    entryPoints: [
      { in: 'src/interfaces/console/main.tsx', out: 'console' },
      { in: 'src/interfaces/console/styles/console.css', out: 'console' },
      { in: 'src/interfaces/console/index.html', out: 'index' },
      { in: 'src/interfaces/console/icon.svg', out: 'icon' }
    ],
    loader: { '.html': 'copy', '.svg': 'copy', '.woff2': 'file' },
    // The font is the only asset. src/interfaces/http/ui/console-files.ts lists the files by name.
    assetNames: 'inter',
    tsconfig: 'src/interfaces/console/tsconfig.json',
    bundle: true,
    minify: true,
    metafile: true,
    outdir,
    logLevel: 'error'
  })
  writeFileSync(join(outdir, 'licenses.txt'), licenseNotices(bundledPackages([result])))
  return result
}
