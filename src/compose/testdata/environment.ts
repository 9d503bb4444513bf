/** The environment in which the stack files beside this one are read. */
export const ENVIRONMENT: Readonly<Record<string, string>> = {
  HOME: '/home/operator',
  TAG: '1.4',
  REPLICAS: '3',
  EMPTY: '',
  FROM_SHELL: 'shell',
  READ_ONLY: 'yes',
}
