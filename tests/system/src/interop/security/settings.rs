//! The settings of each case. The users are `controller`, `broker`, `admin` and `stranger`, of whom
//! the last has no permissions. The password of `NAME` is `NAME-secret`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use quorate_testkit::pki::Authority;
use quorate_testkit::{IdentityProvider, NodeSpec};

use super::kdc::Kdc;
use super::{Case, HOST, stores};

/// The value of `connections.max.reauth.ms`.
pub(super) const SESSION: Duration = Duration::from_secs(3);
pub(super) const USERS: [&str; 4] = ["controller", "broker", "admin", "stranger"];

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";
const LISTENER: &str = "listener.name.controller.";

/// A case's files and helper services.
pub(super) struct Setup {
    case: Case,
    dir: PathBuf,
    provider: Option<IdentityProvider>,
    kdc: Option<Kdc>,
}

/// The settings of a controller or broker, whichever program runs it.
pub(super) struct Server {
    properties: String,
    kafka_opts: String,
}

impl Server {
    pub(super) fn apply(&self, spec: NodeSpec) -> NodeSpec {
        spec.host(HOST).properties(&self.properties).kafka_opts(&self.kafka_opts)
    }

    /// Gives a broker a second listener, with the settings of the controllers' listener.
    pub(super) fn add_listener(&mut self, setup: &Setup, plaintext: &str, secure: &str) {
        let settings = self.properties.lines().filter_map(|line| line.strip_prefix(LISTENER));
        let copy: Vec<_> = settings.map(|line| format!("listener.name.secure.{line}")).collect();
        let (copy, protocol) = (copy.join("\n"), setup.protocol());
        self.properties += &format!(
            "\n{copy}\nlisteners=PLAINTEXT://{plaintext},SECURE://{secure}\n\
             listener.security.protocol.map=CONTROLLER:{protocol},SECURE:{protocol},PLAINTEXT:PLAINTEXT"
        );
    }
}

/// The settings of a command.
pub(super) struct Tool {
    pub(super) file: PathBuf,
    pub(super) kafka_opts: String,
}

impl Setup {
    pub(super) fn new(case: Case, dir: &Path) -> Result<Self> {
        let dir = dir.join("settings");
        fs::create_dir_all(&dir)?;
        let mut setup = Self { case, dir, provider: None, kdc: None };
        if setup.protocol().ends_with("SSL") {
            stores::create(&setup.dir, setup.store_type())?;
        }
        if case == Case::Oauthbearer {
            let authority = Authority::new("provider-ca")?;
            setup.write("provider-ca.pem", authority.pem())?;
            let (identity, lifetime) = (authority.issue("provider")?, Duration::from_secs(30));
            setup.provider = Some(IdentityProvider::start(Some(&identity), lifetime)?);
        }
        setup.kdc = (case == Case::Gssapi).then(|| Kdc::start(&setup.dir)).transpose()?;
        Ok(setup)
    }

    fn protocol(&self) -> &'static str {
        match self.case {
            Case::Pem | Case::Pkcs12 | Case::Jks => "SSL",
            Case::Plain | Case::ScramSha256 | Case::Gssapi => "SASL_PLAINTEXT",
            Case::ScramSha512 | Case::Oauthbearer | Case::PlainJks => "SASL_SSL",
        }
    }

    fn store_type(&self) -> &'static str {
        match self.case {
            Case::Pkcs12 => "PKCS12",
            Case::Jks | Case::PlainJks => "JKS",
            _ => "PEM",
        }
    }

    /// The mechanism under test.
    fn mechanism(&self) -> Option<&'static str> {
        match self.case {
            Case::Pem | Case::Pkcs12 | Case::Jks => None,
            Case::Plain | Case::PlainJks => Some("PLAIN"),
            Case::ScramSha256 => Some("SCRAM-SHA-256"),
            Case::ScramSha512 => Some("SCRAM-SHA-512"),
            Case::Oauthbearer => Some("OAUTHBEARER"),
            Case::Gssapi => Some("GSSAPI"),
        }
    }

    pub(super) fn has_sasl(&self) -> bool {
        self.mechanism().is_some()
    }

    pub(super) fn has_scram(&self) -> bool {
        matches!(self.case, Case::ScramSha256 | Case::ScramSha512)
    }

    pub(super) fn format_args(&self) -> Vec<String> {
        let Some(mechanism) = self.mechanism().filter(|_| self.has_scram()) else { return vec![] };
        let add = |user| format!("--add-scram={mechanism}=[name={user},password={user}-secret]");
        USERS[1..].iter().map(add).collect()
    }

    pub(super) fn server(&self, user: &str) -> Result<Server> {
        let principal = |user: &&str| match self.case {
            Case::Pkcs12 | Case::Jks => format!("User:CN={user},O=Example\\\\, Inc.,C=DE"),
            _ => format!("User:{user}"),
        };
        let mut lines = vec![
            format!(
                "listener.security.protocol.map=CONTROLLER:{},PLAINTEXT:PLAINTEXT",
                self.protocol()
            ),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".into(),
            format!(
                "super.users={}",
                USERS[..3].iter().map(principal).collect::<Vec<_>>().join(";")
            ),
            // A busy machine must not cause an election or fence the broker.
            "controller.quorum.fetch.timeout.ms=8000".into(),
            "controller.quorum.request.timeout.ms=8000".into(),
            "broker.session.timeout.ms=60000".into(),
        ];
        lines.extend(self.tls(Some(user)).iter().map(|line| format!("{LISTENER}{line}")));
        let Some(mechanism) = self.mechanism() else {
            lines.push(format!("{LISTENER}ssl.client.auth=required"));
            if self.case == Case::Pem {
                lines.push("ssl.principal.mapping.rules=RULE:^CN=([a-z]+),.*$/$1/,DEFAULT".into());
            }
            return Ok(Server { properties: lines.join("\n"), kafka_opts: String::new() });
        };

        let accounts: String = USERS.map(|user| format!(" user_{user}=\"{user}-secret\"")).concat();
        let plain = format!("{PLAIN} {}{accounts};", password(user));
        let prefix = format!("{LISTENER}{}.", mechanism.to_lowercase());
        let own = if self.has_scram() && user == "controller" { "PLAIN" } else { mechanism };
        lines.push(format!("sasl.mechanism.controller.protocol={own}"));
        lines.push(format!("connections.max.reauth.ms={}", SESSION.as_millis()));
        if self.has_scram() || self.case == Case::Gssapi {
            lines.push(format!("{LISTENER}sasl.enabled.mechanisms=PLAIN,{mechanism}"));
            lines.push(format!("{LISTENER}plain.sasl.jaas.config={plain}"));
        } else {
            lines.push(format!("{LISTENER}sasl.enabled.mechanisms={mechanism}"));
        }
        let mut kafka_opts = self.kafka_opts();
        match self.case {
            Case::Plain | Case::PlainJks => {
                kafka_opts = self.jaas_file(user, "controller.KafkaServer", &plain)?
            }
            _ => lines.extend(self.login(user).iter().map(|line| format!("{prefix}{line}"))),
        }
        if self.has_scram() {
            lines.push("delegation.token.secret.key=token-key".into());
        }
        if let Some(provider) = &self.provider {
            lines.extend([
                format!(
                    "{prefix}sasl.server.callback.handler.class={OAUTH}ValidatorCallbackHandler"
                ),
                format!("{prefix}sasl.oauthbearer.jwks.endpoint.url={}", provider.url("/jwks")),
                format!("sasl.oauthbearer.expected.issuer={}", IdentityProvider::ISSUER),
                format!("sasl.oauthbearer.expected.audience={}", IdentityProvider::AUDIENCE),
            ]);
        }
        if self.kdc.is_some() {
            let rules = "RULE:[2:$1](kafka)s/.*/controller/,RULE:[1:$1](ADMIN)/L,DEFAULT";
            lines.push(format!("sasl.kerberos.principal.to.local.rules={rules}"));
            lines.push("sasl.kerberos.service.name=kafka".into());
        }
        Ok(Server { properties: lines.join("\n"), kafka_opts })
    }

    pub(super) fn tool(&self, user: &str) -> Result<Tool> {
        if self.mechanism() == Some("PLAIN") {
            let entry = format!("{PLAIN} {};", password(user));
            let kafka_opts = self.jaas_file(user, "KafkaClient", &entry)?;
            return Ok(Tool { file: self.client(user, self.mechanism(), &[])?, kafka_opts });
        }
        let file = self.client(user, self.mechanism(), &self.login(user))?;
        Ok(Tool { file, kafka_opts: self.kafka_opts() })
    }

    pub(super) fn token_tool(&self, id: &str, hmac: &str) -> Result<Tool> {
        let options = format!("username=\"{id}\" password=\"{hmac}\" tokenauth=\"true\"");
        let login = [format!("sasl.jaas.config={SCRAM} {options};")];
        Ok(Tool {
            file: self.client("token", self.mechanism(), &login)?,
            kafka_opts: String::new(),
        })
    }

    /// The client file of this process, which has neither `KAFKA_OPTS` nor Kerberos.
    pub(super) fn observer(&self) -> Result<PathBuf> {
        if !matches!(self.case, Case::Plain | Case::PlainJks | Case::Gssapi) {
            return Ok(self.tool("admin")?.file);
        }
        let login = [format!("sasl.jaas.config={PLAIN} {};", password("admin"))];
        self.client("observer", Some("PLAIN"), &login)
    }

    fn client(&self, name: &str, mechanism: Option<&str>, login: &[String]) -> Result<PathBuf> {
        let mut lines = vec![format!("security.protocol={}", self.protocol())];
        lines.extend(self.tls(mechanism.is_none().then_some(name)));
        lines.extend(mechanism.map(|mechanism| format!("sasl.mechanism={mechanism}")));
        lines.extend_from_slice(login);
        self.write(&format!("{name}.properties"), &lines.join("\n"))
    }

    /// The trust store, and the key store of `user`.
    fn tls(&self, user: Option<&str>) -> Vec<String> {
        match self.protocol().ends_with("SSL") {
            true => stores::settings(&self.dir, self.store_type(), user),
            false => Vec::new(),
        }
    }

    /// The unprefixed lines with which `user` logs in.
    fn login(&self, user: &str) -> Vec<String> {
        if let Some(provider) = &self.provider {
            let trust = format!("{:?}", self.dir.join("provider-ca.pem"));
            return vec![
                format!(
                    "sasl.jaas.config={OAUTH}LoginModule required clientId=\"{user}\" \
                     clientSecret=\"{user}-secret\" ssl.truststore.type=\"PEM\" \
                     ssl.truststore.location={trust};"
                ),
                format!("sasl.login.callback.handler.class={OAUTH}LoginCallbackHandler"),
                format!("sasl.oauthbearer.token.endpoint.url={}", provider.url("/token")),
            ];
        }
        let entry = match &self.kdc {
            Some(kdc) => kdc.jaas_entry(user),
            None if self.has_scram() => format!("{SCRAM} {};", password(user)),
            None => return Vec::new(),
        };
        vec![format!("sasl.jaas.config={entry}")]
    }

    fn kafka_opts(&self) -> String {
        let urls = self.provider.iter().map(|provider| {
            let urls = ["/token", "/jwks"].map(|path| provider.url(path)).join(",");
            format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={urls}")
        });
        urls.chain(self.kdc.as_ref().map(Kdc::kafka_opts)).collect()
    }

    /// Returns the `KAFKA_OPTS` that name the file.
    fn jaas_file(&self, user: &str, section: &str, entry: &str) -> Result<String> {
        let text = format!("/* {user} */\n{section} {{\n  {entry}\n}};\n");
        let path = self.write(&format!("{user}.jaas"), &text)?;
        Ok(format!("-Djava.security.auth.login.config={}", path.display()))
    }

    fn write(&self, name: &str, text: &str) -> Result<PathBuf> {
        let path = self.dir.join(name);
        fs::write(&path, text)?;
        Ok(path)
    }
}

fn password(user: &str) -> String {
    format!("username=\"{user}\" password=\"{user}-secret\"")
}
