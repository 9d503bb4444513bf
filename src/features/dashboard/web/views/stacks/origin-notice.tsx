/** Explains how an edited definition is deployed, and what its file does not show. */
import type { JSX } from 'preact'
import { Notice } from '../../components/notices.tsx'
import type { Origin } from './draft.ts'

interface OriginNoticeProps {
  readonly origin: Origin
  /** Whether the stack has changed since the definition was loaded. */
  readonly isOutdated: boolean
  readonly onReload: () => void
}

export function OriginNotice({ origin, isOutdated, onReload }: OriginNoticeProps): JSX.Element {
  return (
    <>
      <Notice tone="idle">
        <ul class="stack-messages">
          <li>
            <strong>This is the running definition, and only your edits are deployed.</strong>{' '}
            <code>{'${UNCHANGED?}'}</code> keeps a hidden value. An image keeps its digest unless
            you change its name. To deploy a whole file instead, drop it here or paste it over this
            one.
          </li>
          <li>
            The swarm does not store <code>depends_on</code>, so add it if the order of updates
            matters. The next deployment from your own file or a bundle replaces these edits.
            {origin.isCompose &&
              ' The stack was deployed with Compose rules, but what you add here follows Swarm’s.'}
          </li>
          {origin.omitted.map(({ Service, Settings }) => (
            <li key={Service}>
              Kept for <strong>{Service}</strong>, but not shown: {Settings.join(', ')}.
            </li>
          ))}
        </ul>
      </Notice>
      {isOutdated && (
        <Notice tone="warning">
          <p>The stack has changed since this definition was loaded, so it may show old values.</p>
          <button type="button" onClick={onReload}>
            Discard the edits and reload
          </button>
        </Notice>
      )}
    </>
  )
}
