/** The page for a browser without a session. */
import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { messageOf } from '../api/api.ts'
import { keyIn, signIn, type Session } from '../api/session.ts'
import { Command } from '../components/command.tsx'
import { Notice } from '../components/notices.tsx'
import { Logo } from './logo.tsx'

interface SignInProps {
  /** Why the previous session ended, or why the link did not work. */
  readonly reason: string | undefined
  readonly onSignedIn: (session: Session) => void
}

export function SignIn({ reason, onSignedIn }: SignInProps): JSX.Element {
  const [text, setText] = useState('')
  const [error, setError] = useState<string>()
  useEffect(() => {
    document.title = 'Sign in · Skein'
  }, [])
  // Only a daemon's own port uses HTTPS.
  const usesTokens = location.protocol === 'https:'
  const submit = (event: Event): void => {
    event.preventDefault()
    signIn(keyIn(text) ?? text.trim()).then(onSignedIn, (failure: unknown) => {
      setError(messageOf(failure))
    })
  }
  const message = error ?? reason
  return (
    <main class="centred">
      <form class="card sign-in" onSubmit={submit}>
        <Logo />
        <h1>Sign in</h1>
        {message !== undefined && (
          <Notice tone="bad">
            <p class="sentence">{message}</p>
          </Notice>
        )}
        <p class="muted">
          {usesTokens
            ? 'To get a token, run this command on the node:'
            : 'Open the link that this command prints. Each link works only once.'}
        </p>
        <Command text={usesTokens ? 'skein ui token' : 'skein ui'} />
        <label>
          {usesTokens ? 'Token' : 'Link or key'}
          <input
            type="password"
            required
            autocomplete={usesTokens ? 'current-password' : 'off'}
            value={text}
            onInput={(event) => setText(event.currentTarget.value)}
          />
        </label>
        <button type="submit" class="primary">
          Sign in
        </button>
      </form>
    </main>
  )
}
