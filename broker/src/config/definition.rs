//! The shape of one row in the table of settings.

/// Everything that is known about one setting. Parsing, validation, DescribeConfigs and the reference page
/// are all computed from this.
#[derive(Debug, Clone, Copy)]
pub struct Definition {
    /// Kafka's own key where Kafka has one.
    pub name: &'static str,
    /// Whether it is set on a topic or on the broker.
    pub scope: Scope,
    /// How the value is spelled.
    pub value_type: ValueType,
    /// The value without any configuration; `None` is Kafka's null.
    pub default: Option<&'static str>,
    /// What else a value has to satisfy.
    pub rule: Rule,
    /// Who may change it while the broker runs.
    pub mode: UpdateMode,
    /// How often people need it.
    pub importance: Importance,
    /// A secret: never shown.
    pub sensitive: bool,
    /// Broker keys that supply the value where this key itself has none, first match wins.
    pub synonyms: &'static [Synonym],
    /// Whether Millrace acts on it.
    pub effect: Effect,
    /// What it does, for the reference page and DescribeConfigs.
    pub prose: &'static str,
}

/// Where a setting is set, by Kafka's `ConfigResource.Type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// On one topic, at creation or later.
    Topic = 2,
    /// On the broker: command line, file, or dynamically.
    Broker = 4,
    /// On a subscription to clients' metrics.
    ClientMetrics = 16,
    /// On a group.
    Group = 32,
}

impl Scope {
    /// Those whose resources are nothing but a name with settings.
    pub const NAMED: [Self; 2] = [Self::ClientMetrics, Self::Group];

    /// The one of these with this number of Kafka's.
    pub fn named(resource_type: i8) -> Option<Self> {
        Self::NAMED.into_iter().find(|scope| *scope as i8 == resource_type)
    }

    /// Its word.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Broker => "broker",
            Self::ClientMetrics => "client metrics",
            Self::Group => "group",
        }
    }
}

/// Kafka's config types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueType {
    /// `true` or `false`.
    Boolean,
    /// Any text.
    String,
    /// 32-bit signed.
    Int,
    /// 16-bit signed.
    Short,
    /// 64-bit signed.
    Long,
    /// Floating point.
    Double,
    /// Items separated by commas.
    List,
    /// The name of a Java class; only ever stored.
    Class,
}

impl ValueType {
    /// Kafka's upper-case name, as in its error messages.
    pub fn name(self) -> &'static str {
        match self {
            ValueType::Boolean => "BOOLEAN",
            ValueType::String => "STRING",
            ValueType::Int => "INT",
            ValueType::Short => "SHORT",
            ValueType::Long => "LONG",
            ValueType::Double => "DOUBLE",
            ValueType::List => "LIST",
            ValueType::Class => "CLASS",
        }
    }

    /// The number of this type in a DescribeConfigs response.
    pub fn wire_id(self) -> i8 {
        match self {
            ValueType::Boolean => 1,
            ValueType::String => 2,
            ValueType::Int => 3,
            ValueType::Short => 4,
            ValueType::Long => 5,
            ValueType::Double => 6,
            ValueType::List => 7,
            ValueType::Class => 8,
        }
    }
}

/// What a value has to satisfy beyond its type.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Rule {
    /// Nothing more.
    Any,
    /// An integer no less than this.
    AtLeast(i64),
    /// An integer within both bounds.
    Between(i64, i64),
    /// An integer within the bounds, or the one exception after them.
    BetweenOr(i64, i64, i64),
    /// A floating-point number from 0 to 1.
    Fraction,
    /// A boolean that cannot be true, for this reason.
    False(&'static str),
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// One of these words, in any case.
    OneOfIgnoringCase(&'static [&'static str]),
    /// A list of these words.
    EachOf(&'static [&'static str]),
    /// `*` or a list of `partition:broker`.
    ThrottledReplicas,
    /// `NAME://host:port` entries.
    Listeners,
    /// `host:port`, or `off` or empty to disable.
    HostPortOrEmpty,
    /// Core numbers such as `0,2-5`, or empty for all.
    Cores,
    /// A list of `TOPIC-PARTITION:SHARD`, each partition once.
    PartitionShards,
}

/// Who may change a broker setting while the broker runs. Topic settings can always be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateMode {
    /// Nobody: it takes a restart.
    ReadOnly,
    /// Each broker for itself.
    PerBroker,
    /// Each broker for itself, or a default for all of them.
    ClusterWide,
}

impl UpdateMode {
    /// Kafka's word for it.
    pub fn name(self) -> &'static str {
        match self {
            UpdateMode::ReadOnly => "read-only",
            UpdateMode::PerBroker => "per-broker",
            UpdateMode::ClusterWide => "cluster-wide",
        }
    }
}

/// How often people need a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Importance {
    /// Most installations look at it.
    High,
    /// Some do.
    Medium,
    /// Hardly any.
    Low,
}

/// A broker key that lends its value to another key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Synonym {
    /// The broker key.
    pub name: &'static str,
    /// What its number is multiplied by to become the unit of the key it lends to.
    pub factor: i64,
}

/// The same unit on both sides.
pub(super) const fn same(name: &'static str) -> Synonym {
    Synonym { name, factor: 1 }
}

/// Minutes lent to a key in milliseconds.
pub(super) const fn minutes(name: &'static str) -> Synonym {
    Synonym { name, factor: 60_000 }
}

/// Hours lent to a key in milliseconds.
pub(super) const fn hours(name: &'static str) -> Synonym {
    Synonym { name, factor: 3_600_000 }
}

/// Whether Millrace acts on a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It does.
    Active,
    /// Accepted, kept and reported back, so that Kafka's files and tools work; nothing changes.
    Stored(Reason),
}

/// Why a setting of Kafka's has no effect here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Millrace syncs before it acknowledges.
    AlwaysSynced,
    /// No thread pools.
    ThreadPerCore,
    /// Memory is bounded by one budget per shard.
    MemoryBudget,
    /// Followers do not fetch.
    Lanes,
    /// No separate controller.
    NoController,
    /// No JVM to load classes.
    NoJvm,
    /// A detail of Kafka's tiered storage.
    NoTieredStorage,
    /// Transactions.
    Transactions,
    /// What Kafka has about groups beyond ours.
    OtherGroups,
    /// Limits of connections that are not there.
    OtherLimits,
    /// Metrics of the JVM.
    OwnMetrics,
    /// Buffers of the kernel, left to it.
    KernelBuffers,
    /// A detail of Kafka's own implementation.
    KafkaInternal,
}

impl Reason {
    /// The sentence shown to people.
    pub fn prose(self) -> &'static str {
        match self {
            Reason::AlwaysSynced => {
                "records are on stable storage before they are acknowledged (see durability)"
            }
            Reason::ThreadPerCore => "Millrace runs one thread per core and has no such thread pool",
            Reason::MemoryBudget => "memory is bounded by millrace.memory.per.shard.bytes",
            Reason::Lanes => "replication is push-based, with credit flow control",
            Reason::NoController => "the metadata quorum has its own protocol and fixed timing",
            Reason::NoJvm => "Java classes cannot be loaded",
            Reason::NoTieredStorage => {
                "millrace.remote.url enables tiered storage, which has no plugins, thread pools or disk cache"
            }
            Reason::Transactions => {
                "transactions are always verified and have individual timers, and two-phase commit is not supported"
            }
            Reason::OtherGroups => {
                "groups have fixed assignors and keep their state in __consumer_offsets and __queues; feature levels turn their protocols on and off"
            }
            Reason::OtherLimits => {
                "connections are limited by max.connections, max.connection.creation.rate and the client quota connection_creation_rate"
            }
            Reason::OwnMetrics => "metrics are at /metrics of the admin listener",
            Reason::KernelBuffers => "the kernel sizes socket buffers automatically",
            Reason::KafkaInternal => "it tunes a part of Kafka's implementation that Millrace does not have",
        }
    }
}

impl Definition {
    /// A topic setting that is in effect.
    pub(super) const fn topic(
        name: &'static str,
        value_type: ValueType,
        default: &'static str,
        prose: &'static str,
    ) -> Definition {
        let mut definition = Definition::broker(name, value_type, default, prose);
        definition.scope = Scope::Topic;
        definition.mode = UpdateMode::ClusterWide;
        definition
    }

    /// A broker setting that is in effect, set at start.
    pub(super) const fn broker(
        name: &'static str,
        value_type: ValueType,
        default: &'static str,
        prose: &'static str,
    ) -> Definition {
        Definition {
            name,
            scope: Scope::Broker,
            value_type,
            default: Some(default),
            rule: Rule::Any,
            mode: UpdateMode::ReadOnly,
            importance: Importance::Medium,
            sensitive: false,
            synonyms: &[],
            effect: Effect::Active,
            prose,
        }
    }

    /// A broker setting of Kafka's that is accepted without effect.
    pub(super) const fn stored_broker(
        name: &'static str,
        value_type: ValueType,
        default: &'static str,
        reason: Reason,
    ) -> Definition {
        Definition::broker(name, value_type, default, "").stored(reason)
    }

    pub(super) const fn null(mut self) -> Definition {
        self.default = None;
        self
    }

    pub(super) const fn secret(mut self) -> Definition {
        self.sensitive = true;
        self.null()
    }

    pub(super) const fn rule(mut self, rule: Rule) -> Definition {
        self.rule = rule;
        self
    }

    pub(super) const fn per_broker(mut self) -> Definition {
        self.mode = UpdateMode::PerBroker;
        self
    }

    pub(super) const fn cluster_wide(mut self) -> Definition {
        self.mode = UpdateMode::ClusterWide;
        self
    }

    pub(super) const fn high(mut self) -> Definition {
        self.importance = Importance::High;
        self
    }

    pub(super) const fn low(mut self) -> Definition {
        self.importance = Importance::Low;
        self
    }

    pub(super) const fn from(mut self, synonyms: &'static [Synonym]) -> Definition {
        self.synonyms = synonyms;
        self
    }

    pub(super) const fn stored(mut self, reason: Reason) -> Definition {
        self.effect = Effect::Stored(reason);
        self
    }

    /// What the setting does and, where it does nothing, why.
    pub fn documentation(&self) -> String {
        match self.effect {
            Effect::Active => self.prose.to_owned(),
            Effect::Stored(reason) if self.prose.is_empty() => {
                format!("Accepted without effect: {}.", reason.prose())
            }
            Effect::Stored(reason) => format!("{} Stored without effect: {}.", self.prose, reason.prose()),
        }
    }

    /// What values are allowed, in words; empty when the type says it all.
    pub fn allowed(&self) -> String {
        match self.rule {
            Rule::Any => String::new(),
            Rule::AtLeast(low) => format!("at least {low}"),
            Rule::Between(low, high) => format!("{low} to {high}"),
            Rule::BetweenOr(low, high, other) => format!("{low} to {high}, or {other}"),
            Rule::Fraction => "0 to 1".to_owned(),
            Rule::False(_) => "false".to_owned(),
            Rule::OneOf(["", words @ ..]) => format!("{}, or empty", words.join(", ")),
            Rule::OneOf(words) | Rule::OneOfIgnoringCase(words) => words.join(", "),
            Rule::EachOf(words) => format!("a list of {}", words.join(", ")),
            Rule::ThrottledReplicas => "* or a list of partition:broker".to_owned(),
            Rule::Listeners => "a list of NAME://host:port".to_owned(),
            Rule::HostPortOrEmpty => "host:port; off or empty disables it".to_owned(),
            Rule::Cores => "core numbers such as 0,2-5, or empty for all".to_owned(),
            Rule::PartitionShards => "a list of TOPIC-PARTITION:SHARD such as orders-3:0".to_owned(),
        }
    }
}
