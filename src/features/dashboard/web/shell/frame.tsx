/** Surrounds the current view with the navigation and with notices about stale data. */
import type { JSX } from 'preact'
import { useErrorBoundary, useLayoutEffect, useRef } from 'preact/hooks'
import { messageOf } from '../api/api.ts'
import { Page } from '../components/layout.tsx'
import { Empty, Loading, Notice } from '../components/notices.tsx'
import { useDashboard } from '../dashboard-context.ts'
import { useSelection } from '../observable.ts'
import { PAGES } from '../pages.tsx'
import { Link, usePath } from '../router.tsx'
import { matchPath } from './match-path.ts'
import { Sidebar } from './sidebar.tsx'
import { StaleNotice } from './stale-notice.tsx'

export function Frame({ onSignOut }: { readonly onSignOut: () => void }): JSX.Element {
  const path = usePath()
  const hasData = useSelection(useDashboard().swarm.currency, (value) => value !== undefined)
  const main = useRef<HTMLElement>(null)
  const shownPath = useRef(path)
  const focusMain = (): void => main.current?.focus({ preventScroll: true })
  useLayoutEffect(() => {
    if (shownPath.current === path) return
    shownPath.current = path
    scrollTo(0, 0)
    focusMain()
  }, [path])
  return (
    <div class="frame">
      <a class="skip-link" href="#content">
        Skip to content
      </a>
      <Sidebar onSignOut={onSignOut} />
      <main id="content" ref={main} tabIndex={-1}>
        <StaleNotice />
        {hasData ? <CurrentView key={path} path={path} /> : <Connecting />}
      </main>
    </div>
  )
}

function Connecting(): JSX.Element {
  return (
    <>
      <h1 class="visually-hidden">Skein</h1>
      <Loading>Connecting…</Loading>
    </>
  )
}

function CurrentView({ path }: { readonly path: string }): JSX.Element {
  const [error, retry] = useErrorBoundary(reportError) as [unknown, () => void]
  if (error !== undefined) {
    return (
      <Page title="This view has failed">
        <Notice tone="bad">
          <p>{messageOf(error)}</p>
          <button type="button" onClick={retry}>
            Try again
          </button>
        </Notice>
      </Page>
    )
  }
  for (const [pattern, View] of PAGES) {
    const name = matchPath(pattern, path)
    if (name !== undefined) return <View name={name} />
  }
  return (
    <Page title="Page not found">
      <Empty title="There is no page at this address">
        <Link href="/">Go to the overview</Link>
      </Empty>
    </Page>
  )
}
