import { createContext } from 'preact'
import { useState } from 'preact/hooks'
import { saveAs } from '../components/download.ts'
import { Notice, type Parent } from '../components/layout.tsx'
import { UserText } from '../components/user-text.tsx'
import { useLoad } from '../connection/session.ts'
import { sentence, size } from '../text/format.ts'
import { type StoredFile, Transfer } from './reading.ts'

// A link cannot send the token, so the page fetches a file itself. Downloads run above the views,
// so that they continue wherever the user goes. `useLoad` resumes them after a failover.

export const StartDownload = createContext((_file: StoredFile): void => {})

export function Downloads({ children }: Parent) {
  const [transfers, setTransfers] = useState<readonly Transfer[]>([])
  const start = (file: StoredFile): void => setTransfers((all) => [...all, new Transfer(file)])
  const end = (ended: Transfer): void => setTransfers((all) => all.filter((one) => one !== ended))
  return (
    <StartDownload.Provider value={start}>
      {transfers.map((transfer) => (
        <Download key={transfer} transfer={transfer} onEnd={() => end(transfer)} />
      ))}
      {children}
    </StartDownload.Provider>
  )
}

function Download({ transfer, onEnd }: { transfer: Transfer; onEnd: () => void }) {
  const { path, size: total } = transfer.file
  const { value: received = 0, error } = useLoad<number>(async (api, signal, show) => {
    saveAs(path.slice(path.lastIndexOf('/') + 1), await transfer.run(api, signal, show))
    onEnd()
    return total
  }, [])
  const cancel = (
    <button type="button" onClick={onEnd}>
      Cancel
    </button>
  )
  return (
    <Notice tone={error ? 'bad' : 'busy'} action={cancel}>
      Downloading <UserText text={path} />
      <small class="below" aria-live="off">
        <UserText text={error ? sentence(error) : `${size(received)} of ${size(total)}`} />
      </small>
    </Notice>
  )
}
