import type { Group } from '../parser/entry.ts'

export const alert: Group = { short: 'Manage the webhooks that receive alerts', entries: {} }
