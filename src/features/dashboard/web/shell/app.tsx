/** Shows the dashboard if there is a session, and otherwise asks the user to sign in. */
import type { JSX } from 'preact'
import { useLayoutEffect, useMemo, useState } from 'preact/hooks'
import { Api, messageOf } from '../api/api.ts'
import { forgetSession, keyIn, resumeSession, type Session } from '../api/session.ts'
import { Loading, Notice } from '../components/notices.tsx'
import { DashboardContext } from '../dashboard-context.ts'
import { URL_CONTEXT } from '../router.tsx'
import { LiveSwarm } from '../swarm/live-swarm.ts'
import { Frame } from './frame.tsx'
import { SignIn } from './sign-in.tsx'
import { SwarmList } from './swarm-list.tsx'
import { Toasts, ToastList } from './toasts.tsx'
import './shell.css'

type AppState =
  | { readonly type: 'starting' }
  | { readonly type: 'signed-out'; readonly reason?: string | undefined }
  | { readonly type: 'signed-in'; readonly session: Session }

export function App(): JSX.Element {
  const [state, setState] = useState<AppState>({ type: 'starting' })
  const signOut = (reason?: string): void => setState({ type: 'signed-out', reason })
  const enter = (session: Session | undefined): void =>
    session === undefined ? signOut() : setState({ type: 'signed-in', session })
  useLayoutEffect(() => {
    const resume = (): void => {
      resumeSession().then(enter, (error: unknown) => signOut(messageOf(error)))
    }
    resume()
    // Pasting a new link into an open tab changes only the fragment.
    addEventListener('hashchange', () => keyIn(location.hash) !== undefined && resume())
  }, [])
  switch (state.type) {
    case 'starting':
      return (
        <main class="centred">
          <Loading />
        </main>
      )
    case 'signed-out':
      return <SignIn reason={state.reason} onSignedIn={enter} />
    case 'signed-in':
      return <SignedIn key={state.session.Token} session={state.session} onEnd={signOut} />
    default:
      return state satisfies never
  }
}

interface SignedInProps {
  readonly session: Session
  readonly onEnd: (reason?: string) => void
}

function SignedIn({ session, onEnd }: SignedInProps): JSX.Element {
  const end = (reason?: string): void => {
    forgetSession(session)
    onEnd(reason)
  }
  const api = useMemo(() => new Api(session.Token, ({ message }) => end(message), URL_CONTEXT), [])
  const signOut = (): void => {
    api.request('DELETE', '/session').then(
      () => end(),
      (error: unknown) =>
        end(`This browser has signed out, but the server was not told. ${messageOf(error)}`),
    )
  }
  const props = { api, session, onSignOut: signOut }
  if (URL_CONTEXT !== undefined) return <ContextDashboard {...props} />
  if (session.Contexts === undefined) return <SwarmDashboard {...props} />
  return <SwarmList api={api} contexts={session.Contexts} onSignOut={signOut} />
}

interface DashboardProps {
  readonly api: Api
  readonly session: Session
  readonly onSignOut: () => void
}

/** Asks the swarm in the URL for the user's role first. */
function ContextDashboard(props: DashboardProps): JSX.Element {
  const [own, setOwn] = useState<Omit<Session, 'Token'>>()
  const [error, setError] = useState<string>()
  const load = (): void => {
    setError(undefined)
    props.api
      .request('GET', '/session')
      .then(async (response) => setOwn((await response.json()) as Session))
      .catch((failure: unknown) => setError(messageOf(failure)))
  }
  useLayoutEffect(load, [])
  if (own !== undefined) return <SwarmDashboard {...props} session={{ ...props.session, ...own }} />
  return (
    <main class="centred">
      <div class="card">
        <h1>{URL_CONTEXT}</h1>
        {error === undefined ? (
          <Loading>Connecting…</Loading>
        ) : (
          <Notice tone="bad">
            <p class="sentence">{error}</p>
            <button type="button" onClick={load}>
              Try again
            </button>
          </Notice>
        )}
        <a href="/">All swarms</a>
      </div>
    </main>
  )
}

function SwarmDashboard({ api, session, onSignOut }: DashboardProps): JSX.Element {
  const toasts = useMemo(() => new Toasts(), [])
  const dashboard = useMemo(
    () => ({ api, session, swarm: new LiveSwarm(api), notify: toasts.add.bind(toasts) }),
    [],
  )
  useLayoutEffect(() => dashboard.swarm.start(), [])
  return (
    <DashboardContext.Provider value={dashboard}>
      <Frame onSignOut={onSignOut} />
      <ToastList toasts={toasts} />
    </DashboardContext.Provider>
  )
}
