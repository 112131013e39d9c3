import { saveAs } from '../components/download.ts'
import { type ByteString, escapeBytes, toArray } from '../text/bytes.ts'

export function DownloadButton({ name, bytes }: { name: ByteString; bytes: ByteString }) {
  return (
    <button type="button" onClick={() => saveAs(escapeBytes(name), new Blob([toArray(bytes)]))}>
      Download
    </button>
  )
}
