//! TLS with rustls, or an error without the feature `tls`.

#[cfg(not(feature = "tls"))]
pub(super) use disabled::Tls;
#[cfg(feature = "tls")]
pub(super) use enabled::Tls;

/// The paths of the PEM files that a URL names.
#[cfg_attr(not(feature = "tls"), expect(dead_code))]
pub(super) struct TlsFiles {
    pub(super) ca: Option<String>,
    pub(super) cert: Option<String>,
    pub(super) key: Option<String>,
}

#[cfg(feature = "tls")]
mod enabled {
    use std::io;
    use std::sync::Arc;

    use tokio::net::TcpStream;
    use tokio_rustls::TlsConnector;
    use tokio_rustls::client::TlsStream;
    use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
    use tokio_rustls::rustls::pki_types::pem::PemObject;
    use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
    use tokio_rustls::rustls::{ClientConfig, RootCertStore};

    use super::TlsFiles;

    pub(crate) struct Tls(TlsConnector);

    impl Tls {
        pub(in crate::connection) fn new(files: &TlsFiles) -> Result<Self, String> {
            // `ClientConfig::builder` would panic in a program that has two providers and has installed none.
            let installed = CryptoProvider::get_default().cloned();
            let provider = installed.unwrap_or_else(|| Arc::new(aws_lc_rs::default_provider()));
            let builder = ClientConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .map_err(|error| error.to_string())?
                .with_root_certificates(read_roots(files.ca.as_deref())?);

            let config = match (&files.cert, &files.key) {
                (None, None) => builder.with_no_client_auth(),
                (Some(cert), Some(key)) => {
                    let chain = read_certificates("cert_file", cert)?;
                    let key = PrivateKeyDer::from_pem_file(key)
                        .map_err(|error| format!("cannot read key_file: {error}"))?;
                    builder
                        .with_client_auth_cert(chain, key)
                        .map_err(|error| format!("cannot use key_file: {error}"))?
                }
                _ => return Err("expected both cert_file and key_file, or neither".into()),
            };

            Ok(Self(Arc::new(config).into()))
        }

        pub(crate) async fn connect(
            &self,
            host: &str,
            stream: TcpStream,
        ) -> io::Result<TlsStream<TcpStream>> {
            let name = ServerName::try_from(host.to_owned())
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            self.0.connect(name, stream).await
        }
    }

    fn read_roots(ca_file: Option<&str>) -> Result<RootCertStore, String> {
        let certificates = match ca_file {
            Some(path) => read_certificates("ca_file", path)?,
            None => rustls_native_certs::load_native_certs().certs,
        };

        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        if roots.is_empty() {
            return Err("found no root certificate: expected one in ca_file or the system".into());
        }

        Ok(roots)
    }

    fn read_certificates(option: &str, path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
        CertificateDer::pem_file_iter(path)
            .and_then(Iterator::collect)
            .map_err(|error| format!("cannot read {option}: {error}"))
    }
}

#[cfg(not(feature = "tls"))]
mod disabled {
    use std::future::Ready;
    use std::io;

    use tokio::net::TcpStream;

    use super::TlsFiles;

    pub(crate) enum Tls {}

    impl Tls {
        pub(in crate::connection) fn new(_: &TlsFiles) -> Result<Self, String> {
            Err("the URL asks for TLS: expected the feature `tls` of voussoir".into())
        }

        pub(crate) fn connect(&self, _: &str, _: TcpStream) -> Ready<io::Result<TcpStream>> {
            match *self {}
        }
    }
}
