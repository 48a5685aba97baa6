//! The certificates of host names.

mod state;

pub use self::state::{
    Account, Authority, CERTIFICATES_MAX, CertificateAction, CertificateOffer, CertificateSettings,
    GATEWAYS_ASK_EVERY, GENERATION_HEADER, HostCertificate, HostName, Issued, OrderError,
    OrderFailure, OrderStep,
};
