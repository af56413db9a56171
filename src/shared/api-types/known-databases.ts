/** The database servers that Essaim recognises, and where they keep their files. */

export interface Database {
  readonly kind: 'postgres' | 'mysql' | 'mongodb' | 'redis' | 'etcd' | 'clickhouse' | 'mssql'
  /** The name in messages. */
  readonly title: string
  /** Matches the end of an image's repository, if the image starts the server by default. */
  readonly image: RegExp
  /**
   * Matches a command that starts the server. The program has no directory. A word after it shows a sentence, not a
   * command.
   */
  readonly server: RegExp
  /** The names of the server's processes, and of programs that are installed only with it. */
  readonly programs: readonly string[]
  /** Captures the data directory in such a command. */
  readonly directoryOption: RegExp
  /** The variables that name the data directory. */
  readonly directoryVariables: readonly string[]
  /** Where the common images keep their data. */
  readonly directories: readonly string[]
  /**
   * The server uses its working directory. The first of `directories` is only the working directory of the common
   * images.
   */
  readonly usesWorkingDirectory?: true
  /** A directory that has one of these files is a data directory. */
  readonly files: readonly string[]
  /** A server may have run for long without writing any of them. */
  readonly mayHaveNoFiles?: true
  /** For a server that listens before it has read its data: a shell command that succeeds until then. */
  readonly isLoading?: string
  /** The server refuses to start with less memory. */
  readonly leastMemoryBytes?: number
}

export const DATABASES: readonly Database[] = [
  {
    kind: 'postgres',
    title: 'PostgreSQL',
    image: /(^|\/)(postgres|postgresql|postgis|pgvector|pgvecto-rs|pgautoupgrade|paradedb|timescaledb(-ha)?)$/,
    server:
      /^((postgres|postmaster)(?! [a-z=:])|patroni|(pg_ctl(cluster)?( .*)?|(service )?postgresql) (re)?start)( |$)/,
    programs: ['postgres', 'postmaster', 'pg_ctlcluster'],
    // With `-D /etc/postgresql`, as in Supabase's image, the directory has only the settings.
    directoryOption: / (?:-D ?|--pgdata[= ]|(?:-c ?|--)data[_-]directory=)(?!\/etc\/)(\/\S*)/,
    directoryVariables: ['PGDATA', 'POSTGRESQL_DATA_DIR'],
    directories: ['/var/lib/postgresql/data', '/bitnami/postgresql/data'],
    files: ['PG_VERSION'],
    isLoading: `for socket in /var/run/postgresql/.s.PGSQL.*[0-9] /tmp/.s.PGSQL.*[0-9]; do
      pg_isready -U postgres -h "\${socket%/*}" -p "\${socket##*.}"; [ $? = 1 ] && exit; done`,
  },
  {
    kind: 'mysql',
    title: 'MySQL or MariaDB',
    image: /(^|\/)(mysql(-server)?|mariadb|percona(-server)?)$/,
    server: /^((mysqld|mariadbd)([_-]safe)?(?! [a-z=:])|(service )?(mysql|mariadb) (re)?start)( |$)/,
    programs: ['mysqld', 'mariadbd', 'mysqld_safe'],
    directoryOption: / --datadir[= ](\/\S*)/,
    // The last is that of linuxserver/docker-mariadb.
    directoryVariables: ['MYSQLDATA', 'MARIADB_DATA_DIR', 'DATADIR'],
    directories: ['/var/lib/mysql', '/bitnami/mysql/data', '/bitnami/mariadb/data'],
    files: ['ibdata1'],
  },
  {
    kind: 'mongodb',
    title: 'MongoDB',
    image: /(^|\/)(mongo|mongodb(-community-server)?)$/,
    server: /^mongod(?! [a-z=:])( |$)/,
    programs: ['mongod'],
    directoryOption: / --dbpath[= ](\/\S*)/,
    directoryVariables: [],
    directories: ['/data/db', '/bitnami/mongodb/data'],
    files: ['WiredTiger'],
  },
  {
    kind: 'redis',
    title: 'Redis or Valkey',
    image: /(^|\/)(redis(-stack(-server)?)?|valkey|keydb)$/,
    server: /^(redis|valkey|keydb)-server(?!.* --sentinel)( |$)/,
    programs: ['redis-server', 'valkey-server', 'keydb-server'],
    directoryOption: / --dir (\/\S*)/,
    directoryVariables: [],
    directories: ['/data', '/bitnami/redis/data'],
    usesWorkingDirectory: true,
    files: ['dump.rdb', 'appendonlydir', 'appendonly.aof'],
    mayHaveNoFiles: true,
    isLoading: '{ redis-cli ping || valkey-cli ping; } 2>&1 | grep -q LOADING',
  },
  {
    kind: 'etcd',
    title: 'etcd',
    image: /(^|\/)etcd$/,
    server: /^etcd(?! (gateway|grpc-proxy))( |$)/,
    programs: ['etcd'],
    directoryOption: / --data-dir[= ](\/\S*)/,
    directoryVariables: ['ETCD_DATA_DIR'],
    directories: ['/bitnami/etcd/data', '/default.etcd'],
    files: ['member/wal'],
  },
  {
    kind: 'clickhouse',
    title: 'ClickHouse',
    image: /(^|\/)clickhouse(-server)?$/,
    server: /^clickhouse[ -]server( |$)/,
    programs: ['clickhouse-server'],
    directoryOption: / --path=(\/\S*)/,
    directoryVariables: [],
    directories: ['/var/lib/clickhouse'],
    files: ['metadata/system.sql'],
  },
  // Source: microsoft/mssql-docker, linux/; Microsoft's "Configure SQL Server settings with environment variables".
  {
    kind: 'mssql',
    title: 'SQL Server',
    image: /(^|\/)mssql\/server$/,
    server: /^sqlservr( |$)/,
    programs: ['sqlservr'],
    directoryOption: / -d ?(\/\S*)\/master\.mdf/,
    directoryVariables: ['MSSQL_DATA_DIR'],
    directories: ['/var/opt/mssql/data'],
    files: ['master.mdf'],
    leastMemoryBytes: 2 ** 31,
  },
]
