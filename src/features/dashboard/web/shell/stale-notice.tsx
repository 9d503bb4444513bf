/** Says on every page when the data is not live, why, and how old it is. */
import type { JSX } from 'preact'
import { Ago } from '../components/ago.tsx'
import { Notice } from '../components/notices.tsx'
import { useDashboard } from '../dashboard-context.ts'
import { useObservable, useSelection } from '../observable.ts'

export function StaleNotice(): JSX.Element | null {
  const { swarm } = useDashboard()
  const connection = useObservable(swarm.connection)
  const currency = useObservable(swarm.currency)
  const source = useSelection(swarm.state, (state) => state.source)
  const age = currency && <Age asOfMs={currency.asOfMs} />
  if (connection.type === 'lost') {
    const from = source.Name && ` from ${source.Name}`
    return (
      <div class="stale" data-stale="disconnected">
        <Notice tone="warning">
          <strong role="alert">Disconnected{from}.</strong> {age}
          <p class="sentence">{connection.reason}</p>
          <p>The page reconnects automatically.</p>
        </Notice>
      </div>
    )
  }
  if (currency?.hasLeader !== false || source.State !== 'active') return null
  return (
    <div class="stale" data-stale="no-leader">
      <Notice tone="warning">
        <strong role="alert">{source.Name} has no contact with a leader.</strong> {age}
      </Notice>
    </div>
  )
}

function Age({ asOfMs }: { readonly asOfMs: number | undefined }): JSX.Element {
  if (asOfMs === undefined) return <>This is the last state that it stored, of unknown age.</>
  return (
    <>
      This is the state as of <Ago time={asOfMs} />.
    </>
  )
}
