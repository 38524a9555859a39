//! Changes identities, roles and the limits of buckets.

#[cfg(doc)]
use crate::Code;
use crate::logic::Kind;
use crate::proto::{
    DeleteRoleRequest, ImportUserRequest, ImportUserResponse, ListRolesRequest, ListTokensRequest, ListTokensResponse,
    RevokeCertificateRequest, Role, RotateTokenRequest, SetRoleRequest, Token, UpdateBucketRequest, UpdateTokenRequest,
};
use crate::{Client, Error, proto};

impl Client {
    /// Changes what an identity may do, also on its open connections.
    ///
    /// # Errors
    /// [`Code::NotFound`] for an unknown name, role or grant. Otherwise as [`Client::create_token`].
    pub async fn update_token(&self, request: UpdateTokenRequest) -> Result<Token, Error> {
        self.call(Kind::Write, None, request).await
    }

    /// Adds a secret to an identity and returns its token, or ends the older secrets.
    ///
    /// # Errors
    /// [`Code::NotFound`] for an unknown name. Otherwise as [`Client::create_token`].
    pub async fn rotate_token(&self, request: RotateTokenRequest) -> Result<Option<String>, Error> {
        self.call(Kind::Write, None, request).await.map(|response| response.token)
    }

    /// Refuses one client certificate, or accepts it again. Returns whether that is a change.
    ///
    /// # Errors
    /// As [`Client::create_token`].
    pub async fn revoke_certificate(&self, request: RevokeCertificateRequest) -> Result<bool, Error> {
        self.call(Kind::RepeatableWrite, None, request).await.map(|response| response.changed)
    }

    /// Lists the identities together with the revoked certificates.
    ///
    /// # Errors
    /// As [`Client::list_tokens`].
    pub async fn list_access(&self) -> Result<ListTokensResponse, Error> {
        self.call(Kind::LocalRead, None, ListTokensRequest {}).await
    }

    /// Adds a user of etcd or Redis, unless its name is taken.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] for a rule that drey cannot enforce. Otherwise as [`Client::create_token`].
    pub async fn import_user(&self, request: ImportUserRequest) -> Result<ImportUserResponse, Error> {
        self.call(Kind::RepeatableWrite, None, request).await
    }

    /// Creates or changes a role.
    ///
    /// # Errors
    /// [`Code::NotFound`] for an unknown role or grant. Otherwise as [`Client::create_token`].
    pub async fn set_role(&self, request: SetRoleRequest) -> Result<Role, Error> {
        self.call(Kind::Write, None, request).await
    }

    /// Lists all roles.
    ///
    /// # Errors
    /// As [`Client::list_tokens`].
    pub async fn list_roles(&self) -> Result<Vec<Role>, Error> {
        self.call(Kind::LocalRead, None, ListRolesRequest {}).await.map(|response| response.roles)
    }

    /// Deletes a role, and takes it from all identities. Returns whether it existed.
    ///
    /// # Errors
    /// As [`Client::create_token`].
    pub async fn delete_role(&self, name: &str) -> Result<bool, Error> {
        self.call(Kind::RepeatableWrite, None, DeleteRoleRequest { name: name.to_owned() })
            .await
            .map(|response| response.existed)
    }

    /// Like [`Client::create_token`], with the whole reply.
    ///
    /// # Errors
    /// As [`Client::create_token`].
    pub async fn create_identity(
        &self,
        request: proto::CreateTokenRequest,
    ) -> Result<proto::CreateTokenResponse, Error> {
        self.call(Kind::Write, None, request).await
    }

    /// Creates or changes an identity provider.
    ///
    /// # Errors
    /// [`Code::Refused`] if the node cannot load its keys, and [`Code::NotFound`] for an unknown issuer, role or rule.
    /// Otherwise as [`Client::create_token`].
    pub async fn set_issuer(&self, request: proto::SetIssuerRequest) -> Result<proto::Issuer, Error> {
        self.call(Kind::Write, None, request).await
    }

    /// Lists all identity providers.
    ///
    /// # Errors
    /// As [`Client::list_tokens`].
    pub async fn list_issuers(&self) -> Result<Vec<proto::Issuer>, Error> {
        self.call(Kind::LocalRead, None, proto::ListIssuersRequest {}).await.map(|response| response.issuers)
    }

    /// Deletes an identity provider. Returns whether it existed.
    ///
    /// # Errors
    /// As [`Client::create_token`].
    pub async fn delete_issuer(&self, name: &str) -> Result<bool, Error> {
        let request = proto::DeleteIssuerRequest { name: name.to_owned() };
        self.call(Kind::RepeatableWrite, None, request).await.map(|response| response.existed)
    }

    /// Admits the certificate of a node, or ends its admission. Returns whether that is a change.
    ///
    /// # Errors
    /// As [`Client::create_token`].
    pub async fn admit(&self, request: proto::AdmitRequest) -> Result<bool, Error> {
        self.call(Kind::RepeatableWrite, None, request).await.map(|response| response.changed)
    }

    /// Changes the maximum size, the default time to live or the eviction policy of a bucket.
    ///
    /// # Errors
    /// [`Code::Refused`] while a member runs a version without this call, and the errors of every write.
    pub async fn update_bucket(&self, request: UpdateBucketRequest) -> Result<proto::Bucket, Error> {
        let name = request.name.clone();
        self.call(Kind::Write, Some(&name), request).await
    }
}
