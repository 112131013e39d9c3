import { reasonOf } from '../../../base/protocol/inspection/advice.ts'
import type { ClusterStatus } from '../../../base/protocol/inspection/api.ts'
import { Notice } from '../components/layout.tsx'
import { useSession } from '../connection/session.ts'
import { sentence } from '../text/format.ts'

export function AdviceList({
  cluster: { warnings = [], delays = [] }
}: {
  cluster: ClusterStatus
}) {
  const { nameOf } = useSession()
  return [...warnings, ...delays].map((advice) => (
    <Notice tone={'blocked' in advice && !advice.blocked ? 'busy' : 'warn'}>
      {sentence(reasonOf(advice, nameOf))} {sentence(advice.remedy)}
    </Notice>
  ))
}
