package finding

// Scripts depend on the ids, so an id keeps its meaning. docs/reference/check.md describes each.

// The rules' tables, on any database.
const (
	CapturedTables   = "T01"
	UncapturedTables = "T02"
	RuleColumns      = "T03"
	Touches          = "T04"
	Credentials      = "T05"
	TrackedColumns   = "T06"
)

// Kafka.
const (
	Brokers         = "K01"
	TopicAccess     = "K02"
	TopicDurability = "K03"
	TopicCompaction = "K04"
	TopicRetention  = "K05"
	TopicTimestamps = "K06"
	TopicPartitions = "K07"
	TopicBatchSize  = "K08"
	SharedTopic     = "K09"
	WideBatches     = "K10"
	GroupACLs       = "K11"
	DelayerGroup    = "K12"
	OtherOwner      = "K13"
)

// Stores.
const (
	StoreConfig        = "S01"
	StoreQuery         = "S02"
	StoreTarget        = "S03"
	SampleDocuments    = "S04"
	Dependencies       = "S05"
	QueryReadsIgnored  = "S06"
	LookupIdentity     = "S07"
	QueryIndexes       = "S08"
	TableScan          = "S09"
	VolatileQuery      = "S10"
	IDsPlaceholder     = "S11"
	SessionSettings    = "S15"
	IndexMappings      = "S16"
	RowsOutsideTable   = "S17"
	NamesakeTable      = "S18"
	TargetOverlap      = "S19"
	BinaryValues       = "S20"
	TruncatedFractions = "S21"
	GeometryColumns    = "S22"
	Tenants            = "S23"
	TimeZone           = "S24"
	SecretColumns      = "S25"
	EmbeddingModel     = "S30"
	EmbeddingText      = "S31"
	EmbeddingTokens    = "S32"
	ReadReplica        = "S40"
	Throttle           = "S41"
)

// The schema registry.
const (
	Registry = "F01"
	Schemas  = "F02"
)

// This machine and the cluster.
const (
	Peers             = "C01"
	DataDir           = "C02"
	HTTPAddress       = "C05"
	RaftAddress       = "C06"
	NodeCertificate   = "C07"
	Gaps              = "C08"
	NodeCount         = "C09"
	ServiceFiles      = "C10"
	ServiceVariables  = "C11"
	PasswordLineBreak = "C12"
)

// Postgres.
const (
	PostgresVersion    = "P01"
	WALLevel           = "P02"
	FreeSlots          = "P03"
	ReplicationRole    = "P04"
	Pooler             = "P05"
	Primary            = "P06"
	Publication        = "P07"
	PublishedTables    = "P08"
	PublicationFilters = "P09"
	PartitionRoot      = "P10"
	ReplicaIdentity    = "P11"
	IdentityKey        = "P12"
	WALColumns         = "P13"
	TableKind          = "P14"
	SlotOwner          = "P15"
	SlotHealth         = "P16"
	SlotReader         = "P17"
	SlotPosition       = "P18"
	Timeline           = "P19"
	WALRetention       = "P20"
	IdleSlotTimeout    = "P21"
	SlotFailover       = "P22"
	StandbySlot        = "P23"
	SenderTimeout      = "P24"
	DecodingSpill      = "P25"
	Heartbeat          = "P26"
	OpenTransactions   = "P27"
	Encoding           = "P28"
	Superuser          = "P29"
	InactiveSlots      = "P30"
	SyncReplication    = "P31"
	SelectPrivilege    = "P32"
	KeyOrder           = "P33"
	TouchOldValues     = "P34"
	IgnoreOldValues    = "P35"
	PatroniFailover    = "P36"
	NewTables          = "P37"
	PostgresClock      = "P38"
	PatroniSlot        = "P39"
)

// MySQL and MariaDB.
const (
	MySQLVersion      = "M01"
	Flavour           = "M02"
	LogBin            = "M03"
	BinlogFormat      = "M04"
	RowImage          = "M05"
	RowMetadata       = "M06"
	PartialJSON       = "M07"
	GTIDMode          = "M08"
	ServerID          = "M09"
	UniqueServerID    = "M10"
	MySQLReplica      = "M11"
	CommitOrder       = "M12"
	BinlogRetention   = "M13"
	RDSRetention      = "M14"
	BinlogFilters     = "M15"
	BinlogCheckpoint  = "M16"
	BinlogAccess      = "M18"
	MySQLPrivileges   = "M19"
	TableEngine       = "M20"
	NullableKey       = "M21"
	KeyEquality       = "M22"
	Cascades          = "M23"
	PartitionedTable  = "M24"
	BinlogCompression = "M25"
	Encryption        = "M26"
	MySQLConfig       = "M27"
	MySQLClock        = "M28"
	SameServer        = "M29"
	XATransactions    = "M31"
	ExcessPrivileges  = "M32"
	SemiSync          = "M33"
	BackfillAccess    = "M34"
	SyncBinlog        = "M35"
	BinlogDiskUsage   = "M36"
)

// MariaDB only.
const (
	MariaDBRowMetadata = "R02"
	GTIDStrictMode     = "R03"
	CompressedColumns  = "R05"
	Galera             = "R08"
	MariaDBCascades    = "R09"
	SystemVersioning   = "R10"
)
