/** A project with PostgreSQL, a directory of uploads, a migration, and an application that keeps writing. */
import { inTask } from './backup-cluster.ts'
import type { TestHost } from './cluster.ts'

export const CREATE_TABLES = `create table if not exists customers as select 'Ada' as name, 'ada@example.org' as email;
create table if not exists visits (code text)`
export const DROP_EMAIL = 'alter table customers drop column if exists email'

export interface ShopVersion {
  /** The application writes this into the table `visits`, and has it in the file /code. */
  readonly code: string
  readonly sql: string
  /** The migration runs it after `sql`. */
  readonly script?: string
  readonly databaseImage?: string
  /** The role of the database's node. The other services run on a manager. */
  readonly databaseRole?: string
}

/** Returns the project's files. They need the image `postgres:15`. */
export function shopFiles(version: ShopVersion): Readonly<Record<string, string>> {
  const { code, sql, script = '', databaseImage = 'postgres:15', databaseRole = 'manager' } = version
  const deploy = (role: string): string =>
    `{ update_config: { monitor: 1ms }, placement: { constraints: [node.role==${role}] } }`
  return {
    'compose.yaml': `x-app: &app
  build: app
  environment: { PGHOST: db, PGUSER: postgres, PGPASSWORD: secret, PGCONNECT_TIMEOUT: 5 }
  volumes: [uploads:/uploads]
  stop_signal: SIGKILL
services:
  web:
    <<: *app
    entrypoint: [sh, /web]
    depends_on: { migrate: { condition: service_completed_successfully } }
    deploy: ${deploy('manager')}
  migrate:
    <<: *app
    entrypoint: [sh, -e, /migrate]
    restart: 'no'
    depends_on: { db: { condition: service_healthy } }
    deploy: { placement: { constraints: [node.role==manager] } }
  db:
    image: ${databaseImage}
    environment: { POSTGRES_PASSWORD: secret }
    volumes: [db:/var/lib/postgresql/data]
    healthcheck: { test: pg_isready -h 127.0.0.1, interval: 10s, start_period: 2m, start_interval: 500ms }
    deploy: ${deploy(databaseRole)}
volumes: { db: , uploads: }
`,
    'app/Dockerfile': 'FROM postgres:15\nCOPY . /\n',
    'app/code': code,
    'app/web': `while :; do psql -qc "insert into visits values ('${code}')"; sleep 0.3; done`,
    'app/migrate': `until pg_isready; do sleep 1; done\npsql -c "${sql}"\n${script}`,
  }
}

/** Repeats the query until the shop's database on this host responds with a row. */
export const queryShop = (host: TestHost, sql: string): Promise<string> =>
  inTask(host, 'shop_db', `psql -U postgres -qAt -c "${sql}"`)
