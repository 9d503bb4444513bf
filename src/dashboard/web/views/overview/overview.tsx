import type { JSX } from 'preact'
import { Page } from '../../components/layout.tsx'

export function Overview(): JSX.Element {
  return <Page title="Overview" />
}
