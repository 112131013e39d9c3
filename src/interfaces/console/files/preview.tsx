import { useEffect, useRef } from 'preact/hooks'
import { Notice, Problem } from '../components/layout.tsx'
import type { Api } from '../connection/api.ts'
import { useLoad } from '../connection/session.ts'
import { Value } from '../keys/value.tsx'
import type { ByteString } from '../text/bytes.ts'
import { count, size } from '../text/format.ts'
import { bytesOfBlob, readStart, type StoredFile } from './reading.ts'

// A stored file never becomes a document, or the source of an element. A picture is decoded to
// pixels, and everything else, including HTML and SVG, is shown as text or bytes.

const PICTURE_TYPE = /^image\/(png|apng|jpe?g|gif|webp|avif|bmp|x-icon|vnd\.microsoft\.icon)\b/i
/** S3 clients upload a file as `application/octet-stream` unless they are given its type. */
const PICTURE_PATH = /\.(a?png|jpe?g|gif|webp|avif|bmp|ico)$/i
const PICTURE_BYTES_MAX = 16 * 1024 * 1024
const TEXT_BYTES_MAX = 256 * 1024
const CANVAS_PIXELS_MAX = 1_600

type Content =
  | { readonly picture: ImageBitmap }
  | { readonly bytes: ByteString; readonly note: string | undefined }

async function readContent(api: Api, file: StoredFile, signal: AbortSignal): Promise<Content> {
  const isPicture = PICTURE_TYPE.test(file.type) || PICTURE_PATH.test(file.path)
  if (isPicture && file.size > PICTURE_BYTES_MAX)
    return { bytes: '', note: `Pictures above ${size(PICTURE_BYTES_MAX)} have no preview.` }
  const start = await readStart(
    api,
    file,
    isPicture ? PICTURE_BYTES_MAX : TEXT_BYTES_MAX + 1,
    signal
  )
  const bytes = await bytesOfBlob(start.slice(0, TEXT_BYTES_MAX))
  if (isPicture) {
    return await createImageBitmap(start).then(
      (picture) => ({ picture }),
      () => ({ bytes, note: 'The browser cannot decode this picture.' })
    )
  }
  if (start.size <= TEXT_BYTES_MAX) return { bytes, note: undefined }
  // Drop the last character, because it may be cut, and the text would then count as binary.
  return {
    bytes: bytes.replace(/[\xc0-\xff][\x80-\xbf]{0,3}$/, ''),
    note: `The preview has only the first ${size(TEXT_BYTES_MAX)}.`
  }
}

export function Preview({ file }: { file: StoredFile }) {
  const { value, error } = useLoad((api, signal) => readContent(api, file, signal), [])
  if (value === undefined) return <Problem message={error} />
  if ('picture' in value) return <Picture picture={value.picture} />
  return (
    <>
      {value.note && <Notice tone="unknown">{value.note}</Notice>}
      {(value.bytes || !value.note) && <Value label="Preview" bytes={value.bytes} />}
    </>
  )
}

function Picture({ picture }: { picture: ImageBitmap }) {
  const canvas = useRef<HTMLCanvasElement>(null)
  const scale = Math.min(1, CANVAS_PIXELS_MAX / Math.max(picture.width, picture.height))
  const width = Math.ceil(picture.width * scale)
  const height = Math.ceil(picture.height * scale)
  useEffect(() => {
    canvas.current?.getContext('2d')?.drawImage(picture, 0, 0, width, height)
    return () => picture.close()
  }, [picture])
  return (
    <figure class="picture">
      <div role="img" aria-label="Preview">
        <canvas ref={canvas} width={width} height={height} />
      </div>
      <figcaption class="aside">
        {count(picture.width)} × {count(picture.height)} pixels
      </figcaption>
    </figure>
  )
}
